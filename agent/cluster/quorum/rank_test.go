package quorum

import (
	"slices"
	"testing"
	"time"
)

// TestFormerServers: a change of the CA clears only the servers that were lost before it began.
func TestFormerServers(t *testing.T) {
	x := &changes{t: t, s: State{Cluster: "home"}, now: time.Date(2026, 11, 25, 12, 0, 0, 0, time.UTC)}
	exposed := func(want ...string) {
		t.Helper()
		if !slices.Equal(x.s.Trust.Exposed, want) {
			t.Fatalf("the former servers are %v, want %v", x.s.Trust.Exposed, want)
		}
	}
	for i, node := range []string{"n1", "n2", "n3", "n4"} {
		x.do(Enrol(node, key(byte(i+1)), RankServer), "")
	}
	x.do(Enrol("m5", key(5), RankMember), "")
	x.do(Expel("m5", "ann", ""), "")
	exposed()
	x.do(SetRank([]string{"m5"}, RankServer, "ann"), "is no member")
	x.do(SetRank([]string{"n1", "n2", "n3", "n4"}, RankMember, "ann"), "no server left")
	x.do(SetRank([]string{"n4"}, RankMember, "ann"), "")
	x.do(Replace("n3", key(6), RankServer, "ann"), "")
	exposed("n4", "n3")

	x.do(BeginCA(0, []byte("old"), []byte("new"), []byte("cross"), "ann"), "")
	x.do(Expel("n2", "ann", ""), "")
	x.do(ActivateCA(x.s.Trust.CA), "")
	x.do(RenewedBy([]byte("new"), []string{"n1", "n3", "n4"}), "")
	x.do(EndCA(x.s.Trust.CA), "")
	exposed("n2")
}

// TestDemotionRevokes: one command lowers the rank, and ends what root there may have kept.
func TestDemotionRevokes(t *testing.T) {
	now := time.Date(2026, 11, 25, 12, 0, 0, 0, time.UTC)
	x := &changes{t: t, s: State{Cluster: "home"}, now: now}
	x.do(Enrol("n1", key(1), RankServer), "")
	x.do(Enrol("n2", key(2), RankServer), "")
	for name, by := range map[string]string{"MADEONN1": "ann@n1", "MADEONN2": "eve@n2"} {
		x.do(NewToken(Token{ID: name, Key: key(9), Until: now.Add(time.Hour), Uses: 5}, by), "")
		x.do(GiveAccess(Access{Name: name, Serial: "1", Role: "admin", Expires: now.Add(time.Hour), By: by}), "")
	}
	demotion := SetRank([]string{"n2"}, RankMember, "ann@n1")
	demotion.Force = true
	x.do(demotion, "")
	x.do(Admit("MADEONN2", "n3", key(3)), "was withdrawn")
	x.do(Admit("MADEONN1", "n3", key(3)), "")
	if len(x.s.Access) != 1 || x.s.Access[0].Name != "MADEONN1" {
		t.Errorf("the credentials are %+v", x.s.Access)
	}
}

// TestRenamedServer: its disk stays in the cluster. No other departure can pass for that.
func TestRenamedServer(t *testing.T) {
	now := time.Date(2026, 11, 25, 12, 0, 0, 0, time.UTC)
	for successor, exposed := range map[string]int{"kitchen": 0, "n1": 1, "nobody": 1} {
		x := &changes{t: t, s: State{Cluster: "home"}, now: now}
		x.do(Enrol("n1", key(1), RankServer), "")
		x.do(Enrol("n2", key(2), RankServer), "")
		x.do(NewToken(Token{ID: "RENAMING", Key: key(9), Until: now.Add(time.Hour), Uses: 1, Node: "kitchen", Rank: RankServer}, "ann@n2"), "")
		x.do(Admit("RENAMING", "kitchen", key(3)), "")
		leave := Expel("n2", "ann@n2", "")
		leave.Nodes = []string{successor}
		x.do(leave, "")
		if len(x.s.Trust.Exposed) != exposed {
			t.Errorf("renamed to %s: the former servers are %v", successor, x.s.Trust.Exposed)
		}
	}
}
