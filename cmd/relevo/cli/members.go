package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
)

func newMembersCommand(a *App) *cobra.Command {
	cmd := QueryCommand[api.Members]{
		Use:   "members",
		Short: "List the hosts of the cluster",
		Long: "List the hosts of the cluster.\n\n" +
			"--self tells whether this host is a member. It reads the host's files as root, and needs no\n" +
			"agent. Exit code 0 means yes, 3 no, and 1 that it cannot tell. A host that was removed while\n" +
			"it was off says yes until its agent has reached a member.",
		Ask:  func(ctx context.Context, c *api.Client, _ []string) (api.Members, error) { return c.Members(ctx) },
		Show: func(p *Printer, m api.Members, _ []string) { showMembers(p, m) },
	}.Command(a)
	self := cmd.Flags().Bool("self", false, "only tell whether this host is a member")
	cmd.MarkFlagsMutuallyExclusive("self", "watch")
	listMembers := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*self {
			return listMembers(cmd, args)
		}
		return a.printSelf(Format(cmd.Flags().Lookup("output").Value.String()), setup.Paths{Config: config.DefaultPath})
	}
	return cmd
}

// printSelf carries out `relevo members --self`.
func (a *App) printSelf(format Format, paths setup.Paths) error {
	if a.Context != "" {
		return errors.New("--self is about this host: leave --context out, and unset RELEVO_CONTEXT")
	}
	self, err := paths.Self()
	if err != nil {
		return AsRoot(fmt.Errorf("cannot tell whether this host is a member: %w", err))
	}
	if !self.Member {
		a.Code = ExitDegraded
	}
	return a.Print(format, self, func(p *Printer) {
		switch {
		case self.Member:
			p.Text("This host is %s in the cluster %s (%.8s…).", self.Node, self.Cluster, self.ClusterID)
		case self.Removed:
			p.Text("This host was %s in the cluster %s (%.8s…), and is no longer a member.", self.Node, self.Cluster, self.ClusterID)
		default:
			p.Text("This host is in no cluster.")
		}
	})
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
	p.Table([]string{"NODE", "ROLE", "STATUS", "VOTE", "RIGHTS", "ADDRESS", "VERSION", "SINCE", "CONDITIONS"}, rows)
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
	if member.Waits {
		role = Span{Yellow, "master, waits"}
	} else if member.Copy != "" && member.Copy != api.CopyFresh {
		role.Text += ", " + string(member.Copy)
		role.Colour = Yellow
	}
	rights := "read"
	if member.Server {
		rights = "server"
	}
	return []Span{{Text: member.Node}, role, status, {Text: vote}, {Text: rights}, {Text: Dash(member.Address)}, {Text: Dash(member.Version)},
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
