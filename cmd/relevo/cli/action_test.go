package cli

import (
	"bufio"
	"io"
	"os"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/setup"
)

func TestOrders(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: only root may give orders")
	}
	socket := serve(t, &fake{status: okStatus()})
	env := map[string]string{"RELEVO_SOCKET": socket, "SUDO_USER": "ann"}
	for _, tc := range []struct {
		args string
		code int
		want string
	}{
		{"pause --why switch", 0, "pause to= why=switch force=false by=ann"},
		{"resume --force", 0, "resume to= why= force=true by=ann"},
		{"step-down --to n2 --wait 0", 0, "step-down to=n2 why= force=false by=ann"},
		{"switchover --to n2 --wait 0 --why test", 0, "switchover to=n2 why=test force=false by=ann"},
		{"switchover n2 --wait 0", 0, "switchover to=n2 "},
		{"switchover n2 --to n2 --wait 0", 0, "switchover to=n2 "},
		{"switchover n2 --to n3", 2, "n2 and --to n3 contradict each other"},
		{"step-down n2 --wait 0", 0, "step-down to=n2 "},
		{"failover n3 --wait 0", 0, "failover to=n3 "},
		{"token create n5", 0, "for n5 alone"},
		{"token create --uses 0", 1, "leave --uses out for one host"},
		{"token create --node n1", 1, "n1 is a member already, and it is alive"},
		{"token create n1", 1, "run `relevo token create --replace n1`"},
		{"token create n2", 0, "for n2 alone"}, // it has failed
		{"token create --replace n1", 0, "for n1 alone"},
		{"token create n5 --replace n2", 2, "leave --node, NAME and --guest out"},
		{"switchover --why refuse", 1, "nobody is ready to take over"},
		{"switchover --to n2 --dry-run", 0, "A switchover from n1 to n2 is possible."},
		{"switchover --to n3 --dry-run", 3, "would be refused"},
		{"switchover --to n3 --dry-run -o json", 3, `"result": "wrong"`},
		{"switchover --to n9", 1, "n9 did not become the master; n1 is the master in term 3"},
		{"switchover --force", 2, "unknown flag"},
		{"step-down --why refuse", 1, "nobody is ready to take over"},
		{"failover --to n3 --force", 0, "n1 is the master in term 3"},
		{"recover --dry-run", 0, "This host can continue without n1, n3"},
		{"recover --dry-run --why early", 3, "The recovery would be refused"},
		{"recover --why early --lost n1,n3 --yes", 1, "nothing was changed: n3: missing since"},
		{"recover", 1, "--lost n1,n3 --yes"},
		{"recover --yes", 1, "use --lost and --yes together"},
		{"recover --lost n3,n1 --yes --wait 0", 0, "recover to=n1,n3 why= force=false by=ann"},
		{"recover --lost n3 --lost n1 --yes", 0, "n1 is the master in term 3"},
		{"acknowledge", 0, "acknowledge to= why= force=false by=ann"},
		{"rotate ca", 0, "rotate to=ca why= force=false by=ann"},
		{"rotate ca --cancel", 0, "rotate-cancel to=ca why= force=false by=ann"},
		{"rotate ca --cancel --finish", 1, "use only one of them"},
		{"rotate ca --force", 1, "only together with --finish"},
		{"remove n9", 0, "remove to=n9"},
		{"remove", 2, "the name of a host is missing: `relevo members` lists them"},
		{"pause n1", 2, "takes no argument"},
		{"replica verify n2", 0, "n2: equal\n  by ann\n"},
		{"replica verify --compare-only", 3, "n2: equal"},
		{"replica verify n2 -o json", 0, `"equal": true`},
		{"rehearse n2", 0, "n2: ready in 14 s"},
		{"rehearse n3", 3, "ready"},
		{"rehearse n4 -o json", 3, `"blocker": "its port is taken"`},
		{"replica", 0, "Compare a standby's replica"},
		{"explain --term 99", 1, "ask the agent for explain: term 99 is not in the history"},
		{"explain", 0, "n2 would be promoted in 4.2s"},
	} {
		code, out, errs := relevo(t, env, strings.Fields(tc.args)...)
		if code != tc.code || !strings.Contains(out+errs, tc.want) {
			t.Errorf("relevo %s: exit %d\n%s%s", tc.args, code, out, errs)
		}
	}
	_, out, _ := relevo(t, env, "explain")
	golden(t, "explain", out)
	_, out, _ = relevo(t, env, "switchover", "--to", "n3", "--dry-run")
	golden(t, "switchover", out)
	_, out, _ = relevo(t, env, "recover", "--dry-run")
	golden(t, "recover", out)
}

func TestWhyNot(t *testing.T) {
	c := api.NewClient(serve(t, &fake{}))
	defer c.Close()
	if got := whyTermLost(t.Context(), c, "n1", 0); got != ": the lease of n1 ran out" {
		t.Errorf("%q", got)
	}
	if got := whyTermLost(t.Context(), c, "n1", 1); got != "" { // that change was earlier
		t.Errorf("%q", got)
	}
}

func TestNamesOfLost(t *testing.T) {
	for typed, want := range map[string]string{"n1 n3\n": "n1 n3", "n1, n3\n": "n1 n3", "n3": "", "\n": "", "": ""} {
		got, err := askLostNames(setup.Dialogue{Out: io.Discard, In: bufio.NewReader(strings.NewReader(typed))}, []string{"n1", "n3"})
		if strings.Join(got, " ") != want || (err == nil) != (want != "") {
			t.Errorf("%q: %v, %v", typed, got, err)
		}
	}
}
