package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
)

// addPathFlags adds the flags for the paths of configuration, keys and state.
func addPathFlags(cmd *cobra.Command, paths *setup.Paths, withData bool) {
	cmd.Flags().StringVar(&paths.Config, "config", config.DefaultPath, "configuration `file`")
	cmd.Flags().StringVar(&paths.PKI, "pki-dir", "", "`directory` of the certificates (default: from the configuration, or /etc/relevo/pki)")
	cmd.Flags().StringVar(&paths.Gossip, "gossip-key-file", "",
		"`file` of the gossip key (default: from the configuration, or /etc/relevo/gossip.key)")
	if withData {
		cmd.Flags().StringVar(&paths.Data, "data-dir", "",
			"`directory` of the agent's state (default: from the configuration, or /var/lib/relevo)")
	}
}

// AsRoot adds the advice to use sudo to errors about permissions.
func AsRoot(err error) error {
	if errors.Is(err, fs.ErrPermission) && os.Geteuid() != 0 {
		return fmt.Errorf("%w; run it with sudo", err)
	}
	return err
}
