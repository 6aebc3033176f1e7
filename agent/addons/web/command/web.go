package command

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/addons/web"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
	"relevo.dev/relevo/systemd"
)

// The directories of relevo-web.service. systemd removes webAddressFile when the page ends.
const (
	webStateDir    = "/var/lib/relevo-web"
	webAddressFile = "/run/relevo-web/address"
)

// NewWebCommand returns `relevo web`.
func NewWebCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "web",
		Short: "Serve the web UI, and create logins for it",
		Long: "Serve the web UI. The package relevo-web runs this as\n" +
			"relevo-web.service, with the flags in /etc/default/relevo-web.\n" +
			"`sudo relevo web login` prints a login link. See docs/web.md.",
		Args: cli.UnknownCommand,
	}
	listen := cmd.Flags().String("listen", fmt.Sprint(":", api.WebPort), "`address` and port for HTTPS")
	plain := cmd.Flags().String("plain", "", "loopback `address` and port for plain HTTP, for a reverse proxy on this host")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if at, err := netip.ParseAddrPort(*plain); *plain != "" && (err != nil || !at.Addr().IsLoopback()) {
			return cli.Permanent(fmt.Errorf("--plain %q is not a loopback address with a port, and sessions must not cross the network unencrypted: write for instance 127.0.0.1:7080; host names are not supported", *plain))
		}
		if _, _, err := net.SplitHostPort(*listen); err != nil {
			return cli.Permanent(fmt.Errorf("--listen %q is not an address with a port: write for instance :7443", *listen))
		}
		if a.Env("STATE_DIRECTORY") != webStateDir {
			return errors.New("the web UI runs as a service, under a user of its own: install the package relevo-web, then type `sudo relevo web login`")
		}
		var open [2]net.Listener
		for i, at := range []string{*listen, *plain} {
			if at == "" {
				continue
			}
			l, err := net.Listen("tcp", at)
			if err != nil {
				return fmt.Errorf("%w: choose another in /etc/default/relevo-web", err)
			}
			defer l.Close()
			open[i] = l
		}
		at := open[0].Addr().(*net.TCPAddr)
		if err := os.WriteFile(webAddressFile, []byte(at.String()), 0o600); err != nil {
			return err
		}
		agent := api.NewClient(a.Socket)
		defer agent.Close()
		s := web.New(web.Config{Agent: agent, StateDir: webStateDir, Log: cli.NewLogger(a.Stderr, slog.LevelInfo, a.UnderJournal())})
		defer s.Close()
		g, ctx := errgroup.WithContext(cmd.Context())
		g.Go(func() error { return s.Serve(ctx, open[0], open[1]) })
		if !at.IP.IsLoopback() {
			g.Go(func() error { return s.Announce(ctx, at.Port) })
		}
		systemd.NewNotifier().Ready()
		return g.Wait()
	}
	cmd.AddCommand(newWebLoginCommand(a))
	return cmd
}
