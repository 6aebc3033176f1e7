package cli

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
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
	var request api.AccessRequest
	role := string(api.Viewer)
	ttl := Days(30 * 24 * time.Hour)
	path := ""
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a credential file for NAME",
		Long: "Create a credential file with which NAME can use relevo remotely, over the agents' peer\n" +
			"port. Keep the file secret. Rotating the cluster's CA invalidates it.",
		Args: cobra.ExactArgs(1),
	}
	cmd.Flags().StringVar(&role, "role", role, "viewer, operator or admin")
	cmd.Flags().Var(&ttl, "ttl", "how long it is valid: 12h, 30d, 1y")
	cmd.Flags().StringSliceVar(&request.Nodes, "node", nil, "limit it to this `node`; can be repeated")
	cmd.Flags().StringSliceVar(&request.Actions, "action", nil, "limit it to this `action`; can be repeated")
	cmd.Flags().StringVarP(&path, "file", "f", "", "`file` to write (default: NAME.relevo)")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (Result, error) {
		request.Name = args[0]
		request.Role = api.AccessRole(role)
		request.Seconds = int64(time.Duration(ttl) / time.Second)
		path = cmp.Or(path, request.Name+".relevo")
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
			if a.hasCredential(cmd.Context(), request, path) {
				a.Show(func(p *Printer) { p.Text("%s has that access already, with the file %s.", request.Name, path) })
				a.SayUnchanged()
				return Result{}, nil
			}
			return Result{}, fmt.Errorf("%s exists already: remove it, or choose another file with --file", path)
		}
		return Result{Changed: true}, AsRoot(a.createCredential(cmd.Context(), request, path))
	})
	return cmd
}

// hasCredential reports whether the file at path has a valid credential of this cluster that is as requested.
func (a *App) hasCredential(ctx context.Context, request api.AccessRequest, path string) bool {
	file, err := peer.LoadContext(path)
	if err != nil || file.Name != request.Name || !a.Now().Before(file.Expires) {
		return false
	}
	c := a.Client()
	list, _ := c.AccessList(ctx) // Without the list, the file is not known to work.
	rotation, _ := c.Rotation(ctx)
	return !slices.Contains(rotation.CA.Access, request.Name) && slices.ContainsFunc(list.Access, func(entry api.Access) bool {
		lifetime := entry.Expires.Sub(entry.Created)
		return entry.Name == request.Name && entry.Expires.Equal(file.Expires) && entry.Role == request.Role &&
			slices.Equal(entry.Nodes, request.Nodes) && slices.Equal(entry.Actions, request.Actions) &&
			(lifetime-time.Duration(request.Seconds)*time.Second).Abs() < time.Minute
	})
}

// createCredential generates a key, has the agent issue a certificate for it, and writes both to a new file at path.
// If the file cannot be written, it revokes the credential.
func (a *App) createCredential(ctx context.Context, request api.AccessRequest, path string) error {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	request.PublicKey = pub
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	c := a.Client()
	issued, err := c.AccessCreate(ctx, request)
	if err != nil {
		return err
	}
	file := &peer.Context{
		Cluster:   issued.Cluster,
		Name:      issued.Access.Name,
		Role:      string(issued.Access.Role),
		Expires:   issued.Access.Expires,
		Addresses: issued.Addresses,
		CA:        issued.CA,
		Cert:      issued.Certificate,
		Key:       keyDER,
	}
	text, err := file.Text()
	if err == nil {
		err = durable.New(path, text, 0o600)
	}
	if err != nil {
		// The key is lost, so nobody can use the credential.
		if _, revokeErr := c.AccessRevoke(context.WithoutCancel(ctx), request.Name); revokeErr != nil {
			return fmt.Errorf("write the access file: %w; the access could not be revoked either (%w): run `relevo access revoke %s`",
				err, revokeErr, request.Name)
		}
		return fmt.Errorf("write the access file: %w; the access was revoked again: choose another file with --file", err)
	}
	fmt.Fprintf(a.Stdout, "%s has access as %s until %s. The file %s is a secret. Use it like this:\n\n  relevo --context %[4]s status\n",
		sanitize.Printable(issued.Access.Name), sanitize.Printable(string(issued.Access.Role)),
		issued.Access.Expires.Local().Format(time.DateTime), path)
	return nil
}

func newAccessListCommand(a *App) *cobra.Command {
	return QueryCommand[api.AccessList]{
		Use:   "list",
		Short: "List the credentials of remote users and browsers",
		Ask: func(ctx context.Context, c *api.Client, _ []string) (api.AccessList, error) {
			return c.AccessList(ctx)
		},
		Show: func(p *Printer, l api.AccessList, _ []string) { showCredentials(p, l) },
	}.Command(a)
}

func showCredentials(p *Printer, list api.AccessList) {
	if len(list.Access) == 0 {
		p.Text("Nobody has access from other hosts: `relevo access create` gives it.")
		return
	}
	var rows [][]Span
	for _, entry := range list.Access {
		expiry := Span{Text: "in " + Duration(entry.Expires.Sub(p.Now))}
		if !p.Now.Before(entry.Expires) {
			expiry = Span{Red, "ended " + p.Since(entry.Expires) + " ago"}
		}
		rows = append(rows, []Span{{Text: entry.Name}, {Text: string(entry.Role)}, expiry,
			{Text: Dash(strings.Join(entry.Nodes, ","))}, {Text: Dash(strings.Join(entry.Actions, ","))}, {Text: entry.By}})
	}
	p.Table([]string{"NAME", "ROLE", "ENDS", "ONLY NODES", "ONLY ACTIONS", "GIVEN BY"}, rows)
}

func newAccessRevokeCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke NAME",
		Short: "Revoke the credential NAME immediately",
		Args:  cobra.ExactArgs(1),
	}
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, args []string) (Result, error) {
		return a.ShowDone(a.Client().AccessRevoke(cmd.Context(), args[0]))
	})
	return cmd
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

// Set parses a positive duration such as 90m, 12h, 30d or 1y.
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
