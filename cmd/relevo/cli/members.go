package cli

import (
	"context"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
)

func newMembersCommand(a *app) *cobra.Command {
	return question[api.Members]{
		use:   "members",
		short: "List the hosts of the cluster",
		ask:   func(ctx context.Context, c *api.Client, _ []string) (api.Members, error) { return c.Members(ctx) },
		show:  func(p *page, m api.Members, _ []string) { showMembers(p, m) },
	}.command(a)
}

func showMembers(p *page, m api.Members) {
	if len(m.Members) == 0 {
		p.text("No members yet: this host's agent has not found the cluster so far.")
		return
	}
	var rows [][]span
	for _, n := range m.Members {
		status := span{text: n.Status}
		if n.Status == "failed" {
			status.colour = red
		}
		if n.DiskFailed {
			status = span{red, n.Status + ", disk failed"}
		}
		vote := "-"
		switch {
		case n.Arbiter:
			vote = "arbiter"
		case n.Voter:
			vote = "voter"
		case n.Reserve:
			vote = "reserve"
		}
		role := span{text: roleWord(n.Role, n.Voter)}
		if n.Status == memberLost && (n.Role == api.RoleMaster || n.Role == api.RoleStandby) {
			role.text = "was " + role.text
		}
		if n.Role == api.RoleMaster {
			role.colour = bold
		}
		if n.Copy != "" && n.Copy != api.CopyFresh {
			role.text += ", " + string(n.Copy)
			role.colour = yellow
		}
		rows = append(rows, []span{{text: n.Node}, role, status, {text: vote}, {text: dash(n.Address)}, {text: dash(n.Version)}, {text: dash(p.since(n.Since))}, {yellow, conditionNames(n.Conditions)}})
	}
	p.table([]string{"NODE", "ROLE", "STATUS", "VOTE", "ADDRESS", "VERSION", "SINCE", "CONDITIONS"}, rows)
}

// roleWord returns the role of a member for people. A board without a vote is no voter to them, though it
// may vote.
func roleWord(role api.Role, votes bool) string {
	if role == api.RoleVoter && !votes {
		role = api.RoleMember
	}
	return string(role)
}
