package agent

import (
	"cmp"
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

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/avahi/lan"
	"relevo.dev/relevo/systemd"
)

// CheckHost returns an error if this host's agent could not start with cfg, which must be valid in itself. The agent
// runs most of these checks when it starts, and waits for an unwritable disk. CheckHost needs root. The error
// is [fs.ErrNotExist] if cfg fits the machine, and this host is in no cluster.
func CheckHost(ctx context.Context, cfg *config.Config) error {
	id, err := peer.Load(cfg.Peer.PKIDir)
	if err != nil {
		return cmp.Or(validateMachine(cfg), err)
	}
	if err := validateMembership(cfg, id); err != nil {
		return err
	}
	if err := validateMachine(cfg); err != nil {
		return err
	}
	if err := checkWritable(cfg.DataDir); err != nil {
		return config.Blame("data_dir", opaqueError{explainUnwritable(cfg.DataDir, err)})
	}
	if err := checkVisibleToAgent(ctx, cfg); err != nil || cfg.Candidate == nil {
		return err
	}
	if v := cfg.Candidate.VIP; v != nil && v.Interface != "" {
		if _, err := net.InterfaceByName(v.Interface); err != nil {
			return config.Blame("candidate.vip.interface",
				fmt.Errorf("candidate.vip.interface: %s is not there: `ip -br link` lists the interfaces of this host", v.Interface))
		}
	}
	return config.Blame("candidate.control_plane.units", host.CheckUnits(ctx, cfg.Candidate.ControlPlane.Units))
}

// CheckListeners returns an error for each address in cfg at which this host cannot listen. The agent starts nevertheless.
func CheckListeners(cfg *config.Config) (errs []error) {
	for _, listener := range []struct{ key, address string }{{"dns.listen", cfg.DNS.Listen}, {"http.listen", cfg.HTTP.Listen}} {
		at, err := netip.ParseAddrPort(listener.address)
		if err != nil { // It is off.
			continue
		}
		isVIP := cfg.Candidate != nil && cfg.Candidate.VIP != nil && cfg.Candidate.VIP.Address.Addr() == at.Addr()
		if !isVIP && !at.Addr().IsUnspecified() && !isLocalAddress(at.Addr()) {
			errs = append(errs, config.Blame(listener.key,
				fmt.Errorf("%s: %s is no address of this host, so nothing will answer there: `ip -br address` lists them", listener.key, at.Addr())))
		}
	}
	return errs
}

// CheckChange returns an error if this host would lose a role or its vote by going from the current settings to cfg.
// current may be nil.
func CheckChange(current []api.Setting, cfg *config.Config) error {
	recorded := config.RecordedRoles(cfg.DataDir)
	if err := cfg.KeepsRoles(append(config.RolesIn(current), recorded...)); err != nil {
		return err
	}
	hasVote := func(dataDir string) bool {
		_, err := os.Stat(filepath.Join(dataDir, cluster.QuorumDir))
		return err == nil
	}
	if was, ok := api.SettingOf(current, "data_dir").Value.(string); ok && hasVote(was) && !hasVote(cfg.DataDir) {
		return config.Blame("data_dir", fmt.Errorf("data_dir: this host would lose its vote and its replica, which are in %s: "+
			"write `data_dir: %[1]s`, or stop the agent and move that directory to %s first", was, cfg.DataDir))
	}
	if possible, _, finding := host.DutyOf(cfg).LimitToPersistent("/"); len(recorded) > 0 && cfg.Candidate != nil && !possible.Candidate {
		return fmt.Errorf("%w: %s; %s", config.ErrRoleLost, finding.What, finding.Do)
	}
	return nil
}

// preflight checks the configuration against this host. On the real network it first waits for the host's address.
func (a *agent) preflight(ctx context.Context) error {
	if err := validateMembership(a.cluster.Config, a.cluster.Identity); err != nil {
		return err
	}
	if a.opts.Net != nil {
		return nil
	}
	if err := a.awaitAddress(ctx); err != nil {
		return err
	}
	return validateMachine(a.cluster.Config)
}

// validateMembership checks that cfg names the cluster and the node of this host's certificate, and that the gossip
// keys can be read.
func validateMembership(cfg *config.Config, id *peer.Identity) error {
	if id.Cluster() != cfg.Cluster {
		return config.Blame("cluster", fmt.Errorf("the configuration is for the cluster %s, this host belongs to %s: "+
			"write `cluster: %[2]s`, or join the other cluster with `sudo relevo join --leave-old TOKEN`", cfg.Cluster, id.Cluster()))
	}
	if id.Node() != cfg.Node {
		return config.Blame("node", fmt.Errorf("the configuration names this host %s, its certificate %s: write `node: %[2]s`; "+
			"`sudo relevo rename %[1]s` gives it the other name then", cfg.Node, id.Node()))
	}
	if _, err := peer.ReadGossipKeys(cfg.Gossip.KeyFile); err != nil {
		return config.Blame("gossip.key_file", opaqueError{err})
	}
	return nil
}

// validateMachine checks the socket's directory and the network settings of cfg against this host.
func validateMachine(cfg *config.Config) error {
	if cfg.Socket != "" && cfg.Socket != config.DefaultSocket { // systemd creates the default directory.
		dir := filepath.Dir(cfg.Socket)
		if info, err := os.Stat(dir); err != nil || !info.IsDir() {
			return config.Blame("socket", fmt.Errorf("socket: there is no folder %s: make it, or remove the key", dir))
		}
	}
	return validateNetwork(cfg)
}

// validateNetwork checks the interface, advertised address and virtual IP against this host.
func validateNetwork(cfg *config.Config) error {
	if cfg.Interface != "" && !cfg.Advertise.IsValid() {
		if _, err := net.InterfaceByName(cfg.Interface); err != nil {
			return config.Blame("interface", fmt.Errorf("interface: %s is not there: `ip -br link` lists the interfaces of this host", cfg.Interface))
		}
	}
	if cfg.Advertise.IsValid() && !isLocalAddress(cfg.Advertise) {
		return config.Blame("advertise", fmt.Errorf("advertise: %s is no address of this host: `ip -br address` lists them; without the key relevo chooses one",
			cfg.Advertise))
	}
	if c := cfg.Candidate; c != nil && c.VIP != nil && !cfg.Advertise.IsValid() {
		if _, _, err := host.ChooseInterface(cfg.Interface, c.VIP.Address.Addr()); errors.Is(err, lan.ErrOwnAddress) {
			return config.Blame("candidate.vip.address", err)
		}
	}
	return nil
}

// checkVisibleToAgent refuses a configured path that systemd hides from the agent, although commands can see it.
func checkVisibleToAgent(ctx context.Context, cfg *config.Config) error {
	key, path := findPathInHome(cfg)
	if key == "" {
		return nil
	}
	manager := systemd.NewManager()
	defer manager.Close()
	properties, err := manager.Show(ctx, host.Unit, "ProtectHome")
	if err != nil || properties["ProtectHome"] == "no" || properties["ProtectHome"] == "" {
		return nil // There is no systemd, or the operator has turned the protection off.
	}
	return config.Blame(key, fmt.Errorf("%s: systemd hides %s from the agent (ProtectHome= of %s): choose a folder such as /var/lib/relevo",
		key, path, host.Unit))
}

// findPathInHome returns the first configuration key whose path systemd's ProtectHome= hides, and that path. Both are
// empty if there is none.
func findPathInHome(cfg *config.Config) (key, path string) {
	settings := []struct{ key, path string }{
		{"data_dir", cfg.DataDir},
		{"peer.pki_dir", cfg.Peer.PKIDir},
		{"gossip.key_file", cfg.Gossip.KeyFile},
		{"socket", cfg.Socket},
	}
	for _, setting := range settings {
		for _, hidden := range []string{"/home/", "/root/", "/run/user/"} {
			if strings.HasPrefix(setting.path+"/", hidden) {
				return setting.key, setting.path
			}
		}
	}
	return "", ""
}

// isLocalAddress reports whether addr is an address of this host. It assumes so if the addresses cannot be listed.
func isLocalAddress(addr netip.Addr) bool {
	has, err := host.HasAddress(addr)
	return has || err != nil || addr.IsLoopback()
}

// checkWritable returns an error unless dir is writable, or does not exist yet and could be created.
func checkWritable(dir string) error {
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist) && dir != "/":
		return checkWritable(filepath.Dir(dir))
	case err != nil:
		return err
	case !info.IsDir():
		return fmt.Errorf("%s: %w", dir, syscall.ENOTDIR)
	}
	return unix.Access(dir, unix.W_OK)
}

// opaqueError keeps an error's message and hides its chain. [CheckHost] uses it for a missing file, since its callers
// take [fs.ErrNotExist] to mean that this host is in no cluster.
type opaqueError struct{ error }
