package tightheap

import (
	"runtime/metrics"
	"testing"
)

func percent() uint64 {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func TestLastDemandRestores(t *testing.T) {
	t.Setenv("GOGC", "")
	before := percent()
	var first, second Demand
	first.Set(true)
	first.Set(true)
	second.Set(true)
	first.Set(false)
	if got := percent(); got != gcPercent {
		t.Errorf("with one demand left the percentage is %d, want %d", got, gcPercent)
	}
	second.Set(false)
	if got := percent(); got != before {
		t.Errorf("without a demand the percentage is %d, want %d", got, before)
	}
}

func TestOwnersSettingStays(t *testing.T) {
	t.Setenv("GOGC", "200")
	before := percent()
	var d Demand
	d.Set(true)
	defer d.Set(false)
	if got := percent(); got != before {
		t.Errorf("the percentage is %d, want %d", got, before)
	}
}
