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
		rows = append(rows, memberRow(p, n))
	}
	p.Table([]string{"NODE", "ROLE", "STATUS", "VOTE", "ADDRESS", "VERSION", "SINCE", "CONDITIONS"}, rows)
}

// memberRow returns a member's row in the table of `relevo members`.
func memberRow(p *Printer, member api.Member) []Span {
	status := Span{Text: member.Status}
	if member.Status == statusFailed {
		status.Colour = Red
	}
	if member.DiskFailed {
		status = Span{Red, member.Status + ", disk failed"}
	}
	vote := "-"
	switch {
	case member.Arbiter:
		vote = "arbiter"
	case member.Voter:
		vote = "voter"
	case member.Reserve:
		vote = "reserve"
	}
	role := Span{Text: displayRole(member.Role, member.Voter)}
	if member.Status == statusFailed && (member.Role == api.RoleMaster || member.Role == api.RoleStandby) {
		role.Text = "was " + role.Text
	}
	if member.Role == api.RoleMaster {
		role.Colour = Bold
	}
	if member.Copy != "" && member.Copy != api.CopyFresh {
		role.Text += ", " + string(member.Copy)
		role.Colour = Yellow
	}
	return []Span{{Text: member.Node}, role, status, {Text: vote}, {Text: Dash(member.Address)}, {Text: Dash(member.Version)},
		{Text: Dash(p.Since(member.Since))}, {Yellow, conditionNames(member.Conditions)}}
}

// displayRole returns a member's role as it is printed. A host that is eligible to vote but has no vote at present is
// shown as a plain member.
func displayRole(role api.Role, votes bool) string {
	if role == api.RoleVoter && !votes {
		role = api.RoleMember
	}
	return string(role)
}
