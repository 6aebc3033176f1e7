package cli

import (
	"context"
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
)

func newRotateCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Rotate the cluster's keys",
		Long: "Rotate the cluster's keys, without downtime. An offline member authenticates with its\n" +
			"certificate and gets the new keys when it returns.",
	}
	for _, secret := range []struct{ name, short string }{
		{"gossip-key", "Rotate the gossip key on all members"},
		{"tokens", "Revoke all tokens that were created so far"},
	} {
		rotate := &cobra.Command{Use: secret.name, Short: secret.short, Args: cobra.NoArgs}
		rotate.RunE = a.Changing(rotate, func(cmd *cobra.Command, _ []string) (Result, error) {
			return a.ShowDone(a.SendRequest(cmd.Context(), api.Order{Verb: api.VerbRotate, To: secret.name}))
		})
		cmd.AddCommand(rotate)
	}
	cmd.AddCommand(newRotateCACommand(a), QueryCommand[api.Rotation]{
		Use:   "status",
		Short: "Show the progress of a key rotation",
		Ask:   func(ctx context.Context, c *api.Client, _ []string) (api.Rotation, error) { return c.Rotation(ctx) },
		Show:  func(p *Printer, r api.Rotation, _ []string) { showRotation(p, r) },
	}.Command(a))
	return cmd
}

func newRotateCACommand(a *App) *cobra.Command {
	request := api.Order{Verb: api.VerbRotate, To: "ca"}
	cmd := &cobra.Command{
		Use:   "ca",
		Short: "Replace the cluster's CA and all certificates",
		Long: "Replace the cluster's CA and all certificates, for instance after a server was stolen: every\n" +
			"server has the CA's key (`relevo remove` the stolen one first). First all members trust the\n" +
			"new CA beside the old one, then each gets a new certificate for its key, then the old CA is\n" +
			"dropped. There is no downtime. The old CA stays trusted only for offline members, until they\n" +
			"return or are removed.\n\n" +
			"Unused tokens are revoked. Files from `relevo access create` stop working with the old\n" +
			"CA: create them again.\n\n" +
			"--cancel works only until the new CA issues certificates: normally for some seconds.",
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&request.Finish, "finish", false, "finish a rotation that waits for members; they have to join again with a token")
	cancel := cmd.Flags().Bool("cancel", false, "roll back a rotation that has just begun")
	cmd.Flags().BoolVar(&request.Force, "force", false, "with --finish: also leave out members that are online")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (Result, error) {
		if request.Force && !request.Finish {
			return Result{}, errors.New("--force works only together with --finish: add that, or leave --force out")
		}
		if *cancel && request.Finish {
			return Result{}, errors.New("--finish completes a change, --cancel undoes it: use only one of them")
		}
		if *cancel {
			request.Verb = api.VerbRotateCancel
		}
		return a.ShowDone(a.SendRequest(cmd.Context(), request))
	})
	return cmd
}

// showRotation writes how far the rotations of the gossip key and the CA are. Stage 0 means that none is in progress.
func showRotation(p *Printer, r api.Rotation) {
	if r.GossipKey.Stage == 0 && r.CA.Stage == 0 {
		p.Text("No key change is in progress.")
	}
	showRotationStep(p, "The gossip key", r.GossipKey)
	showRotationStep(p, "The CA", r.CA.RotationStep)
	if r.CA.Stage == 1 {
		p.Text("The new CA issues no certificates yet: `relevo rotate ca --cancel` undoes the change.")
	}
	if len(r.CA.Missing) > 0 && r.CA.Stage > 1 {
		p.Text("No certificate from the new CA yet: %s. The old CA stays trusted for them until they are back or removed; "+
			"`relevo rotate ca --finish` ends the wait.", strings.Join(r.CA.Missing, ", "))
	}
	if len(r.CA.Access) > 0 {
		p.Text("Access files that stop working with the old CA: %s. Create them again with `relevo access create`.",
			strings.Join(r.CA.Access, ", "))
	}
	if len(r.Away) > 0 {
		p.Text("Offline: %s. They get the new keys when they are back.", strings.Join(r.Away, ", "))
	}
}

// showRotationStep writes the progress of the rotation of one key, which the text calls what, if one is in progress.
func showRotationStep(p *Printer, what string, s api.RotationStep) {
	switch {
	case s.Stage == 0:
	case len(s.Behind) > 0:
		p.Text("%s: step %d of %d; waiting for %s.", what, s.Stage, s.Stages, strings.Join(s.Behind, ", "))
	default:
		p.Text("%s: step %d of %d; all members that are online have followed.", what, s.Stage, s.Stages)
	}
}
