package cli

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/sanitize"
)

func newAccessCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "access",
		Short: "Manage credentials for remote users",
		Long: "Manage credentials for remote users. Each user gets a file with a key, a role and an\n" +
			"expiry date. docs/reference/http-api.md lists what each role may do.",
	}
	cmd.AddCommand(newAccessCreateCommand(a), newAccessListCommand(a), newAccessRevokeCommand(a))
	return cmd
}

func newAccessCreateCommand(a *App) *cobra.Command {
	var r api.AccessRequest
	role := string(api.Viewer)
	ttl := Days(30 * 24 * time.Hour)
	out := ""
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a credential file for NAME",
		Long: "Create a credential file with which NAME can use relevo remotely, over the agents' peer\n" +
			"port. Keep the file secret. Rotating the cluster's CA invalidates it.",
		Args: cobra.ExactArgs(1),
	}
	cmd.Flags().StringVar(&role, "role", role, "viewer, operator or admin")
	cmd.Flags().Var(&ttl, "ttl", "how long it is valid: 12h, 30d, 1y")
	cmd.Flags().StringSliceVar(&r.Nodes, "node", nil, "limit it to this `node`; can be repeated")
	cmd.Flags().StringSliceVar(&r.Actions, "action", nil, "limit it to this `action`; can be repeated")
	cmd.Flags().StringVarP(&out, "file", "f", "", "`file` to write (default: NAME.relevo)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		r.Name, r.Role, r.Seconds = args[0], api.AccessRole(role), int64(time.Duration(ttl)/time.Second)
		if out == "" {
			out = r.Name + ".relevo"
		}
		if _, err := os.Lstat(out); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s exists already: remove it, or choose another file with --file", out)
		}
		return AsRoot(a.createAccess(cmd.Context(), r, out))
	}
	return cmd
}

func (a *App) createAccess(ctx context.Context, r api.AccessRequest, out string) error {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	r.PublicKey = pub
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	c, err := a.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	made, err := c.AccessCreate(ctx, r)
	if err != nil {
		return err
	}
	file := &peer.Context{Cluster: made.Cluster, Name: made.Access.Name, Role: string(made.Access.Role), Expires: made.Access.Expires,
		Addresses: made.Addresses, CA: made.CA, Cert: made.Certificate, Key: der}
	text, err := file.Text()
	if err == nil {
		err = durable.New(out, text, 0o600)
	}
	if err != nil {
		// The key is lost, so nobody can use the access.
		if _, undo := c.AccessRevoke(context.WithoutCancel(ctx), r.Name); undo != nil {
			return fmt.Errorf("write the access file: %w; the access could not be revoked either (%w): run `relevo access revoke %s`", err, undo, r.Name)
		}
		return fmt.Errorf("write the access file: %w; the access was revoked again: choose another file with --file", err)
	}
	fmt.Fprintf(a.Stdout, "%s has access as %s until %s. The file %s is a secret. Use it like this:\n\n  relevo --context %[4]s status\n", sanitize.Printable(made.Access.Name), sanitize.Printable(string(made.Access.Role)), made.Access.Expires.Local().Format(time.DateTime), out)
	return nil
}

func newAccessListCommand(a *App) *cobra.Command {
	return QueryCommand[api.AccessList]{
		Use:   "list",
		Short: "List the credentials of remote users and browsers",
		Ask: func(ctx context.Context, c *api.Client, _ []string) (api.AccessList, error) {
			return c.AccessList(ctx)
		},
		Show: func(p *Printer, l api.AccessList, _ []string) { showAccess(p, l) },
	}.Command(a)
}

func showAccess(p *Printer, l api.AccessList) {
	if len(l.Access) == 0 {
		p.Text("Nobody has access from other hosts: `relevo access create` gives it.")
		return
	}
	var rows [][]Span
	for _, x := range l.Access {
		end := Span{Text: "in " + Duration(x.Expires.Sub(p.Now))}
		if !p.Now.Before(x.Expires) {
			end = Span{Red, "ended " + p.Since(x.Expires) + " ago"}
		}
		rows = append(rows, []Span{{Text: x.Name}, {Text: string(x.Role)}, end, {Text: Dash(strings.Join(x.Nodes, ","))}, {Text: Dash(strings.Join(x.Actions, ","))}, {Text: x.By}})
	}
	p.Table([]string{"NAME", "ROLE", "ENDS", "ONLY NODES", "ONLY ACTIONS", "GIVEN BY"}, rows)
}

func newAccessRevokeCommand(a *App) *cobra.Command {
	return &cobra.Command{
		Use:   "revoke NAME",
		Short: "Revoke the credential NAME immediately",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.Client()
			if err != nil {
				return err
			}
			defer c.Close()
			return a.PrintDone(c.AccessRevoke(cmd.Context(), args[0]))
		},
	}
}

// Days is a duration flag that also accepts days (d) and years (y).
type Days time.Duration

func (d *Days) Type() string { return "duration" }

func (d *Days) String() string {
	if t := time.Duration(*d); t%(24*time.Hour) == 0 {
		return fmt.Sprintf("%dd", t/(24*time.Hour))
	}
	return time.Duration(*d).String()
}

// Set reads 90m, 12h, 30d, 1y.
func (d *Days) Set(s string) error {
	invalid := fmt.Errorf("%q is not a valid duration: write for instance 12h, 30d or 1y", s)
	if years, err := strconv.ParseUint(strings.TrimSuffix(s, "y"), 10, 16); err == nil && strings.HasSuffix(s, "y") {
		s = fmt.Sprintf("%dd", 365*years)
	}
	t, err := plaintext.Duration(s)
	if err != nil || t <= 0 {
		return invalid
	}
	*d = Days(t)
	return nil
}
