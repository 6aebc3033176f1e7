package alert

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/inbox"
)

func TestDetailsStayInTheJSON(t *testing.T) {
	for want, p := range map[string]api.Problem{
		"b: its last takeover failed\nDo: correct that\n": {Code: api.CodeObstacle,
			What: "b: its last takeover failed: promotion for term 2, step readyz", Why: "its lease has ended", Do: "correct that; the arbiter then chooses it"},
		"b has silenced its services\n":            {Code: api.CodeHostFenced, What: "b is fenced: only relevo answers there"},
		"the services of b would not move":         {Code: api.CodeFenceLifted, What: "b has lifted its fence: its services keep running"},
		"the hosts have not come to an agreement":  {Code: api.CodeNoQuorumWait, What: "there is no quorum: the voters have not agreed on an arbiter yet"},
		"b is full\nDo: look at `relevo status`\n": {Code: api.CodeCondition, What: "b is full", Do: strings.Repeat("step ", 100) + "done"},
		"b is down\nDo: switch b on\n":             {Code: api.CodeWorkloadsDown, What: "b is down", Do: "switch b on. Also: " + strings.Repeat("step ", 100) + "done"},
		"b is hot\nDo: cool it\nWhy: it has 90 °C": {Code: api.CodeCondition, What: "b is hot", Why: "it has 90 °C", Do: "cool it"},
	} {
		p.Values.Node = "b"
		s := newSender("a")
		s.see(time.Hour, p)
		n := s.sent[0]
		if err := inbox.CheckWording(n); err != nil || !strings.Contains(n.Message, want) || n.Problems[0].Problem != p {
			t.Errorf("want %q, got %+v: %v", want, n, err)
		}
	}
}

func TestNameIsNoJargon(t *testing.T) {
	s := newSender("a")
	s.see(time.Minute, problem(api.CodeBoardLost, "fence"))
	s.expect(t, "fence is unreachable")
}
