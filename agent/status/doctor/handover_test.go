package doctor

import (
	"errors"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestJudgeHandOver(t *testing.T) {
	for _, tt := range []struct {
		patience time.Duration
		err      error
		took     time.Duration
		known    bool
		result   string
		says     string
	}{
		{5 * time.Second, nil, 0, false, api.FindingOK, "none was measured"},
		{5 * time.Second, nil, 1200 * time.Millisecond, true, api.FindingOK, "took 1.2s"},
		{5 * time.Second, nil, 7 * time.Second, true, api.FindingWarning, "InhibitDelayMaxSec=15"},
		{0, errors.New("no logind"), time.Minute, true, api.FindingUnknown, "systemd still waits"},
	} {
		f := judgeHandOver(tt.patience, tt.err, tt.took, tt.known)
		if f.Result != tt.result || !strings.Contains(f.What+f.Do, tt.says) {
			t.Errorf("%+v: %+v", tt, f)
		}
		if _, after, ok := strings.Cut(f.Do, "/etc/systemd/logind.conf.d/"); ok != (f.Result == api.FindingWarning) || ok && after < "unattended-upgrades-logind-maxdelay.conf" {
			t.Errorf("the drop-in of unattended-upgrades wins: %s", f.Do)
		}
	}
}
