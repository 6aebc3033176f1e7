package readiness

import (
	"syscall"
	"testing"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
)

func TestJudgeRun(t *testing.T) {
	for _, c := range []struct {
		space  host.RunSpace
		kind   config.Kind
		blocks bool
	}{
		{host.RunSpace{NoBytes: true}, config.KindK3s, false},
		{host.RunSpace{NoBytes: true}, config.KindKubeadm, true},
		{host.RunSpace{NoBytes: true, ReserveErr: syscall.ENOSPC}, config.KindK3s, true},
		{host.RunSpace{NoInodes: true}, config.KindUnits, true},
	} {
		if found := judgeRunSpace(c.space, c.kind); len(found) != 1 || found[0].Blocks != c.blocks {
			t.Errorf("%+v: %+v", c, found)
		}
	}
}
