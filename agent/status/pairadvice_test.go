package status

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestPairAdvice(t *testing.T) {
	for obstacle, want := range map[api.PairObstacle]string{
		api.PairNoTiebreaker:     "write `tiebreaker: gateway`",
		api.PairCannotAsk:        "`sudo relevo doctor` there tells more",
		api.PairTiebreakerSilent: "switch that device on",
		api.PairAsynchronous:     "synchronous: true",
		api.PairIsolated:         "one switch",
		"":                       "correct that",
	} {
		if got := pairAdvice(obstacle); !strings.Contains(got, want) {
			t.Errorf("for %q the advice is %q, without %q", obstacle, got, want)
		}
	}
}
