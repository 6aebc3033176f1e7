package doctor

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestFirmwareIsJudged(t *testing.T) {
	for _, tt := range []struct {
		bits   uint32
		result string
		says   string
	}{
		{0, api.FindingOK, "has not slowed"},
		{0x50005, api.FindingWarning, "says: the voltage is too low, the processor is slowed down"},
		{0x80008, api.FindingWarning, "near its highest temperature"},
		{0x50000, api.FindingWarning, "since the start: the voltage is too low, the processor is slowed down"},
	} {
		if f := judgeFirmware(tt.bits); f.Result != tt.result || !strings.Contains(f.What, tt.says) || (f.Do == "") != (f.Result == api.FindingOK) {
			t.Errorf("%#x: %+v", tt.bits, f)
		}
	}
}
