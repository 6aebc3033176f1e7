package status

import (
	"context"
	"strings"
	"syscall"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestExplainSilence(t *testing.T) {
	dropped, refused, prohibited := context.DeadlineExceeded, syscall.ECONNREFUSED, syscall.EHOSTUNREACH
	for name, c := range map[string]struct {
		relevo, others []error
		want           silence
	}{
		"off":                          {[]error{dropped, dropped}, []error{dropped, dropped}, unexplained},
		"off, and ARP has given up":    {[]error{prohibited, prohibited}, []error{prohibited, prohibited}, unexplained},
		"frozen":                       {[]error{nil, nil}, []error{nil, refused}, accepting},
		"ufw on a Node":                {[]error{dropped, dropped}, []error{dropped, nil}, filtered},
		"firewalld without Kubernetes": {[]error{prohibited, prohibited}, []error{refused, refused}, filtered},
		"only gossip is blocked":       {[]error{nil, dropped}, []error{dropped, dropped}, filtered},
		"the agent is stopped":         {[]error{refused, refused}, []error{refused, nil}, refusing},
	} {
		if got := explainSilence(c.relevo, c.others); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

// TestAdviceWithFirewall: only hosts that are on lose the advice to check their power.
func TestAdviceWithFirewall(t *testing.T) {
	k := knocks{silence: map[string]silence{"n2": filtered, "n3": unexplained}, ports: "PORTS", open: "COMMAND"}
	var problems problemList
	problems.critical(api.CodeNoQuorum, boards([]string{"n2", "n3"}), "", "", "switch n2 and n3 on")
	problems.warn(api.CodeBoardLost, about{Node: "n3"}, "", "", "check its power")
	k.advise(problems)
	if p := problems[0]; p.Case != api.CaseFirewall || !strings.HasPrefix(p.Do, "n2 is on, but a firewall") || !strings.Contains(p.Do, "PORTS") ||
		!strings.HasSuffix(p.Do, "COMMAND. Check the power and the network of n3") {
		t.Errorf("without a quorum: %+v", p)
	}
	if p := problems[1]; p.Case != "" || p.Do != "check its power" {
		t.Errorf("of the host that is off: %+v", p)
	}
}

// TestAdviceWithStoppedAgent: a host whose agent was stopped need not be switched on.
func TestAdviceWithStoppedAgent(t *testing.T) {
	var problems problemList
	problems.warn(api.CodeNoFailoverSwitchOn, about{Node: "n1"}, "", "", "switch n1 on")
	knocks{silence: map[string]silence{"n1": refusing}}.advise(problems)
	if do := problems[0].Do; !strings.HasPrefix(do, "n1 is on, but relevo does not run: `sudo systemctl start relevo` there") {
		t.Error(do)
	}
}

// TestAdviceWithNewCard: a new card at the old address refuses connections too, and starting relevo there does nothing.
func TestAdviceWithNewCard(t *testing.T) {
	problems := problemList{
		{Code: api.CodeNoFailoverSwitchOn, Values: about{Node: "n1"}},
		{Code: api.CodeBoardLost, Values: about{Node: "n1"}},
		{Code: api.CodeBoardLost, Values: about{Node: "n2"}},
		{Code: api.CodeBoardLost, Values: about{Node: "n3"}, Case: api.CaseNoQuorum},
		{Code: api.CodeBoardLost, Values: about{Node: "n4"}, Case: api.CaseNeeded},
		{Code: api.CodeNoFailoverSwitchOn, Values: about{Node: "n4"}},
	}
	knocks{silence: map[string]silence{"n1": refusing, "n3": refusing, "n4": refusing}}.advise(problems)
	for i, p := range problems {
		told := strings.Contains(p.Do, "new card: unplug it, type `sudo relevo token create --replace "+p.Values.Node+" --off`")
		if told != (i < 2) || told != (p.Case == api.CaseRefusing) {
			t.Errorf("%+v", p)
		}
	}
}

// TestAdviceWithAcceptingHost: each advice to look at its power first says that it is on.
func TestAdviceWithAcceptingHost(t *testing.T) {
	var problems problemList
	problems.critical(api.CodeNoFailoverSwitchOn, about{Node: "n2"}, "", "", "switch n2 on")
	problems.critical(api.CodeNoQuorum, boards([]string{"n2", "n3"}), "", "", "switch n2 and n3 on")
	problems.warn(api.CodeWritesUnprotected, about{}, "", "n2 did not confirm a write within 1s", "check the power")
	problems.warn(api.CodeBoardLost, about{Node: "n3"}, "", "", "check its power")
	knocks{silence: map[string]silence{"n2": accepting, "n3": unexplained}}.advise(problems)
	for _, p := range problems {
		if told := strings.HasPrefix(p.Do, "n2 is on") && strings.Contains(p.Do, "large packets"); told == (p.Values.Node == "n3") {
			t.Errorf("%+v", p)
		}
	}
}
