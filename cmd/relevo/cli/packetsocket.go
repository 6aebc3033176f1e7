package cli

import (
	"errors"
	"fmt"
	"net"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/host/vip"
)

// newPacketSocketCommand returns the command that relevo-packet.socket starts for each connection.
// The connection is its standard input.
func newPacketSocketCommand(a *App) *cobra.Command {
	return &cobra.Command{
		Use:    "packet-socket",
		Short:  "Hand a packet socket to the agent; systemd starts it",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			conn, err := net.FileConn(a.stdin)
			if err == nil {
				defer conn.Close()
				if unixConn, ok := conn.(*net.UnixConn); ok {
					return vip.ServeSocketRequest(unixConn)
				}
				err = errors.New("the standard input is not a unix socket")
			}
			return fmt.Errorf("systemd starts this command for relevo-packet.socket, it is not for use by hand: %w", err)
		},
	}
}
