package cli

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// TestShowMembers: a board that may vote and has no vote is no voter to people, and one that gossip has never
// heard is listed, too.
func TestShowMembers(t *testing.T) {
	p := &Printer{Now: now}
	showMembers(p, api.Members{Members: []api.Member{
		{Node: "pi1", Address: "10.0.0.1:7946", Status: "alive", Role: api.RoleMaster, Voter: true, Candidate: true, Server: true},
		{Node: "pi2", Address: "10.0.0.2:7946", Status: "alive", Role: api.RoleVoter, Voter: true, Arbiter: true},
		{Node: "pi3", Address: "10.0.0.3:7946", Status: "alive", Role: api.RoleVoter, Reserve: true},
		{Node: "pi4", Status: "failed", Role: api.RoleMember, Voter: true},
	}})
	var got []string
	for l := range strings.Lines(p.String()) {
		got = append(got, strings.Join(strings.Fields(l), " "))
	}
	want := []string{"NODE ROLE STATUS VOTE RIGHTS ADDRESS VERSION SINCE CONDITIONS", "pi1 master alive voter server 10.0.0.1:7946 - -",
		"pi2 voter alive arbiter read 10.0.0.2:7946 - -", "pi3 member alive reserve read 10.0.0.3:7946 - -", "pi4 member failed voter read - - -"}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("it shows\n%s", p.String())
	}
	if d := statusDetails(p, api.Status{Node: "pi3", Role: api.RoleVoter, Reserve: true}); d[len(d)-1][1].Text != "pi3, member, gets a vote if a voter is lost, relevo " {
		t.Errorf("its status says %q", d[len(d)-1])
	}
}
