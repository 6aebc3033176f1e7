package pods

import (
	"reflect"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestFenceJoinsItsLoss(t *testing.T) {
	heard := time.Unix(1e9, 0)
	fenced := heard.Add(25 * time.Second)
	earlier := api.HostLoss{Node: "pi2", At: heard.Add(-time.Hour), FencedAt: heard.Add(-time.Minute)}
	other := api.HostLoss{Node: "pi3", At: heard.Add(time.Second)}
	loss := api.HostLoss{Node: "pi2", At: heard.Add(10 * time.Second), Replaced: 2}
	want := []api.HostLoss{loss, other, earlier}
	want[0].FencedAt = fenced
	for _, order := range []string{"LF", "FL", "LFL"} {
		got := []api.HostLoss{other, earlier}
		for _, event := range order {
			if event == 'L' {
				got = withLoss(got, loss)
			} else {
				got = withFence(got, "pi2", heard, fenced)
			}
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("loss and fence in the order %s: got %+v, want %+v", order, got, want)
		}
	}
}
