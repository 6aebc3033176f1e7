package controlplane

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/controlplane/flags"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/systemd"
)

// describe reads the command lines of kube-apiserver, etcd and kine, and records the flags that would prevent a
// failover, such as another port or datastore than relevo.yaml names. Each host has its own units, so only the files
// named by flags that must match on all masters are copied. Another file, such as a serving certificate, may belong to
// this host alone.
func (unitsKind) describe(i *Inspector, execs map[string]systemd.Exec) (d description) {
	for _, unit := range i.cfg.Units {
		command := execs[unit]
		args := k3s.Arguments("/", command)
		unitFlags := flags.Parse(args, func(int) string { return unit })
		d.fingerprint += fmt.Sprintln(args)
		checkDatastorePath := func(f flags.Flag, path string) {
			if filepath.IsAbs(path) && i.cfg.Datastore != "" && !samePath(path, i.cfg.Datastore) {
				d.addFlaw(fmt.Sprintf("the data is in %s, by %v, and relevo replicates %s", path, f, i.cfg.Datastore), adviseDatastore(path))
			}
		}
		switch filepath.Base(command.Path) {
		case "kube-apiserver":
			matching := slices.DeleteFunc(slices.Clone(unitFlags), func(f flags.Flag) bool { return !mustMatch(f) })
			d.matchingFlags = map[string]flags.List{"kube-apiserver": matching}
			d.files = matching.Files(unchangedPath)
			d.checkBindAddress(unitFlags.Last("bind-address"), i.cfg.VIP)
			d.flaws = append(d.flaws, i.checkOutputFile("--audit-log-path", unitFlags.Get("audit-log-path"), unit)...)
			if f := unitFlags.Last("secure-port"); f.Value != "" && f.Value != strconv.Itoa(i.cfg.Port) {
				d.addFlaw(fmt.Sprintf("the API server has %v, and relevo looks on port %d", f, i.cfg.Port), advisePort)
			}
		case "etcd":
			// etcd also reads flags from ETCD_* variables. They go in front, so that the arguments win.
			variables := k3s.Variables("/", command)
			for _, name := range slices.Sorted(maps.Keys(variables)) {
				unitFlags = append(flags.List{{Name: flags.FromEtcdVariable(name), Value: variables[name], From: name + " of " + unit}}, unitFlags...)
			}
			d.checkEtcdFlags(unitFlags)
			checkDatastorePath(unitFlags.Last("data-dir"), unitFlags.Get("data-dir"))
		case "kine":
			if endpoint, err := url.Parse(unitFlags.Get("endpoint")); err == nil && endpoint.Scheme == "sqlite" && endpoint.Host == "" {
				checkDatastorePath(flags.Flag{Name: "endpoint", Value: "sqlite://" + endpoint.Path, From: unit}, endpoint.Path)
			}
		}
	}
	return d
}

// unchangedPath is the path mapping for [flags.List.Files] of a program that runs outside a container.
func unchangedPath(path string) string { return path }

const advisePort = "write that port into api.url and vip.port under candidate in the configuration (`sudo relevo config show` names the files) on every candidate, and restart relevo there"

// adviseDatastore returns the advice to make relevo replicate the datastore at path.
func adviseDatastore(path string) string {
	return "write `path: " + path + "` under candidate.control_plane.datastore in the configuration (`sudo relevo config show` names the files), and restart relevo; on a standby that disk must be mounted there, too"
}

// inspect finds nothing: for a control plane of separate systemd units, describe makes all checks.
func (unitsKind) inspect(context.Context, *Inspector, map[string]systemd.Exec, *Facts) []Obstacle {
	return nil
}

// checkMasterFiles finds nothing: a control plane of separate systemd units uses the master's files as they are.
func (unitsKind) checkMasterFiles(context.Context, *Inspector, func(string) ([]byte, error)) []Obstacle {
	return nil
}

// adaptToHost leaves the units as the operator wrote them.
func (unitsKind) adaptToHost(context.Context, *Inspector, netip.Prefix, func(netip.Addr) bool) error {
	return nil
}
