package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/avahi/lan"
	"relevo.dev/relevo/systemd"
)

// CheckHost returns why the agent of this host could not start with a configuration that has no mistake
// in itself. The agent checks the same when it starts, and waits for a disk that takes no write. Only root can
// read what it needs. The error is [fs.ErrNotExist] if this host is in no cluster.
func CheckHost(ctx context.Context, cfg *config.Config) error {
	id, err := peer.Load(cfg.Peer.PKIDir)
	if err != nil {
		return err
	}
	if err := validateMembership(cfg, id); err != nil {
		return err
	}
	if err := validateMachine(cfg); err != nil {
		return err
	}
	if err := writable(cfg.DataDir); err != nil {
		return notMissing{unwritable(cfg.DataDir, err)}
	}
	if err := checkVisible(ctx, cfg); err != nil || cfg.Candidate == nil {
		return err
	}
	return host.CheckUnits(ctx, cfg.Candidate.ControlPlane.Units)
}

// validateMembership checks a configuration against this host's membership.
func validateMembership(cfg *config.Config, id *peer.Identity) error {
	if id.Cluster() != cfg.Cluster {
		return fmt.Errorf("the configuration is for the cluster %s, this host belongs to %s: write `cluster: %[2]s`, or join the other cluster with `sudo relevo join --leave-old TOKEN`", cfg.Cluster, id.Cluster())
	}
	if id.Node() != cfg.Node {
		return fmt.Errorf("the configuration names this host %s, its certificate %s: write `node: %[2]s`; `sudo relevo rename %[1]s` gives it the other name then", cfg.Node, id.Node())
	}
	if _, err := peer.ReadGossipKeys(cfg.Gossip.KeyFile); err != nil {
		return notMissing{err}
	}
	return nil
}

// validateMachine checks a configuration against the network and the folders of this host.
func validateMachine(cfg *config.Config) error {
	if st, err := os.Stat(filepath.Dir(cfg.Socket)); cfg.Socket != "" && cfg.Socket != config.DefaultSocket && (err != nil || !st.IsDir()) {
		return fmt.Errorf("socket: there is no folder %s: make it, or remove the key", filepath.Dir(cfg.Socket)) // systemd makes the usual one
	}
	return validateNetwork(cfg)
}

// validateNetwork does so for the network.
func validateNetwork(cfg *config.Config) error {
	if cfg.Interface != "" && !cfg.Advertise.IsValid() {
		if _, err := net.InterfaceByName(cfg.Interface); err != nil {
			return fmt.Errorf("interface: %s is not there: `ip -br link` lists the interfaces of this host", cfg.Interface)
		}
	}
	if cfg.Advertise.IsValid() && !isOwn(cfg.Advertise) {
		return fmt.Errorf("advertise: %s is no address of this host: `ip -br address` lists them; without the key relevo chooses one", cfg.Advertise)
	}
	if c := cfg.Candidate; c != nil && c.VIP != nil && !cfg.Advertise.IsValid() {
		if _, _, err := host.ChooseInterface(cfg.Interface, c.VIP.Address.Addr()); errors.Is(err, lan.ErrOwnAddress) {
			return err
		}
	}
	return nil
}

// checkVisible refuses a folder that systemd hides from the agent, and that commands see all the same.
func checkVisible(ctx context.Context, cfg *config.Config) error {
	key, path := inHome(cfg)
	if key == "" {
		return nil
	}
	m := systemd.NewManager()
	defer m.Close()
	p, err := m.Show(ctx, host.Unit, "ProtectHome")
	if err != nil || p["ProtectHome"] == "no" || p["ProtectHome"] == "" {
		return nil // no systemd, or somebody lets the agent see it
	}
	return fmt.Errorf("%s: systemd hides %s from the agent (ProtectHome= of %s): choose a folder such as /var/lib/relevo", key, path, host.Unit)
}

// inHome returns the first key whose path lies in what ProtectHome= of systemd hides; "" = none.
func inHome(cfg *config.Config) (key, path string) {
	for _, k := range [][2]string{{"data_dir", cfg.DataDir}, {"peer.pki_dir", cfg.Peer.PKIDir}, {"gossip.key_file", cfg.Gossip.KeyFile}, {"socket", cfg.Socket}} {
		for _, hidden := range []string{"/home/", "/root/", "/run/user/"} {
			if strings.HasPrefix(k[1]+"/", hidden) {
				return k[0], k[1]
			}
		}
	}
	return "", ""
}

func isOwn(a netip.Addr) bool {
	has, err := host.HasAddress(a)
	return has || err != nil || a.IsLoopback()
}

// writable returns why nothing can be written to a folder, which need not exist yet.
func writable(dir string) error {
	st, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist) && dir != "/":
		return writable(filepath.Dir(dir))
	case err != nil:
		return err
	case !st.IsDir():
		return fmt.Errorf("%s: %w", dir, syscall.ENOTDIR)
	}
	return unix.Access(dir, unix.W_OK)
}

// notMissing hides [fs.ErrNotExist], which means that this host is in no cluster.
type notMissing struct{ error }
