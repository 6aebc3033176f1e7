package steps

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/renumber"
	"relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/flags"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/util/durable"
)

const maxFile = 1 << 20

// edit is the change that one host needs.
type edit struct {
	own   netip.Prefix      // the host's address beside the new virtual IP; invalid = it is in another network
	stale []netip.Addr      // its former addresses
	files map[string][]byte // new contents by path
}

func (t *task) kind() config.Kind {
	if t.Config.Candidate == nil {
		return ""
	}
	return t.Config.Candidate.ControlPlane.Kind
}

func (t *task) configuredVIP() *config.VIP {
	if t.Config.Candidate == nil {
		return nil
	}
	return t.Config.Candidate.VIP
}

func (t *task) vipReplacements() plan.Replacements {
	r := plan.Replacements{}
	for _, p := range t.Former {
		r[p.Addr()] = t.Address
	}
	return r
}

// kubeletUnit returns the unit that makes this host a worker, if relevo knows its files.
func (t *task) kubeletUnit(found detect.Found) string {
	if found.Kind == detect.Kubeadm || found.Kind == detect.Kubelet {
		return kubeadm.KubeletUnit
	}
	return found.Standby
}

// settingsFiles lists the files that may have an address, as patterns.
func (t *task) settingsFiles(ctx context.Context, found detect.Found) ([]string, error) {
	patterns := []string{config.DefaultPath}
	units := []string{t.kubeletUnit(found)}
	if units[0] == kubeadm.KubeletUnit {
		patterns = append(patterns, kubeadm.Dir+"/*.conf")
	}
	if c := t.Config.Candidate; c != nil {
		units = slices.Concat(units, c.ControlPlane.Units, c.ControlPlane.StandbyUnits)
	}
	for _, unit := range units {
		if unit == "" {
			continue
		}
		exec, err := t.Systemd.Exec(ctx, unit)
		if err != nil {
			return nil, err
		}
		file := filepath.Join(host.UnitDir, unit)
		patterns = slices.Concat(patterns, exec.EnvironmentFiles, []string{file, file + ".d/*.conf"})
	}
	for _, s := range []*k3s.Settings{found.Server, found.Agent} {
		if s == nil {
			continue
		}
		files, err := s.Files(t.Root + "/")
		if err != nil {
			return nil, err
		}
		// k3s reuses these cached addresses unless its server URL has changed, which a DNS name has not.
		patterns = slices.Concat(patterns, files, []string{s.Dir() + "/agent/etc/*-load-balancer.json"})
	}
	return patterns, nil
}

// staleAddresses returns the node addresses in the settings that this host has lost. Those of other networks, such as a
// VPN that is down, do not count.
func (t *task) staleAddresses(ctx context.Context, found detect.Found, own netip.Prefix) (stale []netip.Addr) {
	var configured []string
	for _, s := range []*k3s.Settings{found.Server, found.Agent} {
		if s != nil {
			configured = append(configured, s.All("node-ip")...)
		}
	}
	if t.kubeletUnit(found) == kubeadm.KubeletUnit {
		configured = strings.Split(t.flagValue(ctx, kubeadm.KubeletUnit, "node-ip"), ",")
		if owner, err := kubeadm.Owner(t.Root + kubeadm.Dir); err == nil {
			configured = append(configured, owner.Address.String())
		}
	}
	for _, text := range configured {
		a, err := netip.ParseAddr(text)
		if err != nil || !own.Contains(a) && !slices.ContainsFunc(t.Former, func(p netip.Prefix) bool { return p.Contains(a) }) {
			continue
		}
		if has, err := t.has(a); err == nil && !has && a != t.Address && !t.vipReplacements()[a].IsValid() {
			stale = append(stale, a)
		}
	}
	return stale
}

func (t *task) flagValue(ctx context.Context, unit, name string) string {
	exec, _ := t.Systemd.Exec(ctx, unit) // settingsFiles reports this error
	return flags.Parse(k3s.Arguments(t.Root+"/", exec), func(int) string { return unit }).Get(name)
}

func (t *task) planEdit(ctx context.Context, found detect.Found, lan detect.Network) (edit, error) {
	e := edit{files: map[string][]byte{}}
	replace := t.vipReplacements()
	if at, inside := lan.Of(t.Address); inside {
		e.own = at.Own
		e.stale = t.staleAddresses(ctx, found, e.own)
		delete(replace, e.own.Addr()) // DHCP may have given it a former virtual IP
	}
	for _, a := range e.stale {
		replace[a] = e.own.Addr()
	}
	patterns, err := t.settingsFiles(ctx, found)
	if err != nil {
		return e, err
	}
	for _, pattern := range patterns {
		paths, _ := filepath.Glob(t.Root + pattern) // systemd finds nothing for a malformed pattern either
		for _, path := range paths {
			if err := t.planFile(e, path, replace); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return e, err
			}
		}
	}
	return e, nil
}

func (t *task) planFile(e edit, path string, replace plan.Replacements) error {
	old, err := durable.ReadBounded(path, maxFile)
	if err != nil {
		return err
	}
	text := replace.Apply(old)
	if path == t.Root+config.DefaultPath {
		text, err = t.editConfig(text, e.own, replace)
	} else {
		path, err = filepath.EvalSymlinks(path) // the k3s server reads the node's files through links
	}
	if err == nil && !bytes.Equal(text, old) {
		e.files[strings.TrimPrefix(path, t.Root)] = text
	}
	return err
}

// editConfig sets the virtual IP with the prefix length of its new network, and checks that the agent would start.
func (t *task) editConfig(text []byte, own netip.Prefix, replace plan.Replacements) (_ []byte, err error) {
	if v := t.configuredVIP(); v != nil && v.Address.Addr() != t.Address {
		address := netip.PrefixFrom(t.Address, cmp.Or(own, v.Address).Bits())
		text, err = config.Edit(text, config.DefaultPath, map[string]any{"candidate.vip.address": address.String()})
		if err != nil {
			return nil, err
		}
	}
	files, err := config.WithDropIns(config.File{Path: config.DefaultPath, Text: text}, t.Root+config.DefaultPath)
	if err != nil {
		return nil, err
	}
	_, settings, err := files.Settings()
	for _, s := range settings {
		value := fmt.Append(nil, s.Value)
		if s.File != "" && s.File != config.DefaultPath && !bytes.Equal(replace.Apply(value), value) {
			return nil, config.Overridden(s.Key, s.File, s.Line)
		}
	}
	return text, err
}

// writeAddress saves the marker first. After a power cut the files no longer show what was replaced, or that a restart is due.
func (t *task) writeAddress(ctx context.Context) error {
	lan, err := t.survey(t.Config.Interface)
	if err != nil {
		return err
	}
	e, err := t.planEdit(ctx, t.Detect(ctx), lan)
	if err != nil {
		return err
	}
	earlier, err := renumber.ReadMarker(t.Config.DataDir)
	if err != nil {
		return err
	}
	paths := slices.Sorted(maps.Keys(e.files))
	all := slices.Compact(slices.Sorted(slices.Values(append(earlier.Files, paths...))))
	if err := renumber.SaveMarker(t.Config.DataDir, plan.Marker{Address: t.Address, Former: t.Former, Skipped: t.Skipped, Files: all}); err != nil {
		return err
	}
	for _, path := range paths {
		if err := durable.Edit(t.Root+path, func([]byte) ([]byte, error) { return e.files[path], nil }); err != nil {
			return fmt.Errorf("write the new address: %w", err)
		}
	}
	if err := t.Systemd.Reload(ctx); err != nil {
		return err
	}
	if t.First && t.kind() == config.KindKubeadm {
		return t.moveKubeadm(e)
	}
	return t.checkK3s(t.Detect(ctx))
}

// moveKubeadm changes the master's certificates and manifests, which the standbys copy.
func (t *task) moveKubeadm(e edit) error {
	dir := t.Root + kubeadm.Dir
	owner, err := kubeadm.Owner(dir)
	if err != nil {
		return fmt.Errorf("read the control plane's manifests: %w; switch the last master on, or promote a standby first", err)
	}
	if err := kubeadm.ChangeAPIServerNames(dir, []string{t.Address.String()}, nil); err != nil {
		return err
	}
	if !slices.Contains(e.stale, owner.Address) {
		return nil
	}
	return kubeadm.Localize(dir, kubeadm.Board{Name: owner.Name, Address: e.own.Addr()})
}

// checkK3s stops the job before any restart if a setting comes from a place that relevo does not edit.
func (t *task) checkK3s(found detect.Found) error {
	for flag, s := range map[string]*k3s.Settings{"advertise-address": found.Server, "server": found.Agent} {
		if s == nil {
			continue
		}
		if value := s.Get(flag); string(t.vipReplacements().Apply([]byte(value))) != value {
			return fmt.Errorf("k3s still has %s %s, from %s: write %s there", flag, value, s.From(flag), t.Address)
		}
	}
	return nil
}
