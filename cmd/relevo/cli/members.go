package cli

import (
	"context"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
)

func newMembersCommand(a *App) *cobra.Command {
	return QueryCommand[api.Members]{
		Use:   "members",
		Short: "List the hosts of the cluster",
		Ask:   func(ctx context.Context, c *api.Client, _ []string) (api.Members, error) { return c.Members(ctx) },
		Show:  func(p *Printer, m api.Members, _ []string) { showMembers(p, m) },
	}.Command(a)
}

func showMembers(p *Printer, m api.Members) {
	if len(m.Members) == 0 {
		p.Text("No members yet: this host's agent has not found the cluster so far.")
		return
	}
	var rows [][]Span
	for _, n := range m.Members {
		status := Span{Text: n.Status}
		if n.Status == "failed" {
			status.Colour = Red
		}
		if n.DiskFailed {
			status = Span{Red, n.Status + ", disk failed"}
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
		role := Span{Text: roleWord(n.Role, n.Voter)}
		if n.Status == memberLost && (n.Role == api.RoleMaster || n.Role == api.RoleStandby) {
			role.Text = "was " + role.Text
		}
		if n.Role == api.RoleMaster {
			role.Colour = Bold
		}
		if n.Copy != "" && n.Copy != api.CopyFresh {
			role.Text += ", " + string(n.Copy)
			role.Colour = Yellow
		}
		rows = append(rows, []Span{{Text: n.Node}, role, status, {Text: vote}, {Text: Dash(n.Address)}, {Text: Dash(n.Version)}, {Text: Dash(p.Since(n.Since))}, {Yellow, conditionNames(n.Conditions)}})
	}
	p.Table([]string{"NODE", "ROLE", "STATUS", "VOTE", "ADDRESS", "VERSION", "SINCE", "CONDITIONS"}, rows)
}

// roleWord returns the role of a member for people. A board without a vote is no voter to them, though it
// may vote.
func roleWord(role api.Role, votes bool) string {
	if role == api.RoleVoter && !votes {
		role = api.RoleMember
	}
	return string(role)
}
