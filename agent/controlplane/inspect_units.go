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

// describe reads the command lines of the programs that relevo knows. Each host has units of its own, so only the
// files of the flags that must be alike are copied: a certificate may be the host's.
func (unitsKind) describe(i *Inspector, execs map[string]systemd.Exec) (d description) {
	for _, unit := range i.cfg.Units {
		e := execs[unit]
		args := k3s.Arguments("/", e)
		l := flags.Parse(args, func(int) string { return unit })
		d.all += fmt.Sprintln(args)
		keeps := func(f flags.Flag, path string) {
			if filepath.IsAbs(path) && i.cfg.Datastore != "" && !samePlace(path, i.cfg.Datastore) {
				d.flaw(fmt.Sprintf("the data is in %s, by %v, and relevo replicates %s", path, f, i.cfg.Datastore), adviseDatastore(path))
			}
		}
		switch filepath.Base(e.Path) {
		case "kube-apiserver":
			alike := slices.DeleteFunc(slices.Clone(l), func(f flags.Flag) bool { return !isAlike(f) })
			d.alike, d.reads = map[string]flags.List{"kube-apiserver": alike}, alike.Files(onHost)
			d.listens(l.Last("bind-address"), i.cfg.VIP)
			d.flaws = append(d.flaws, i.checkOutput("--audit-log-path", l.Get("audit-log-path"), unit)...)
			if f := l.Last("secure-port"); f.Value != "" && f.Value != strconv.Itoa(i.cfg.Port) {
				d.flaw(fmt.Sprintf("the API server has %v, and relevo looks on port %d", f, i.cfg.Port), advisePort)
			}
		case "etcd":
			variables := k3s.Variables("/", e)
			for _, name := range slices.Sorted(maps.Keys(variables)) {
				l = append(flags.List{{Name: flags.OfEtcd(name), Value: variables[name], From: name + " of " + unit}}, l...)
			}
			d.etcd(l)
			keeps(l.Last("data-dir"), l.Get("data-dir"))
		case "kine":
			if u, err := url.Parse(l.Get("endpoint")); err == nil && u.Scheme == "sqlite" && u.Host == "" {
				keeps(flags.Flag{Name: "endpoint", Value: "sqlite://" + u.Path, From: unit}, u.Path)
			}
		}
	}
	return d
}

// onHost is for programs that see the files of the host as they are.
func onHost(path string) string { return path }

const advisePort = "write that port into api.url and vip.port under candidate in relevo.yaml on every candidate, and restart relevo there"

func adviseDatastore(path string) string {
	return "write `path: " + path + "` under candidate.control_plane.datastore in relevo.yaml, and restart relevo; on a standby that disk must be mounted there, too"
}

func (unitsKind) inspect(context.Context, *Inspector, map[string]systemd.Exec, *Facts) []Obstacle {
	return nil
}

func (unitsKind) copied(context.Context, *Inspector, func(string) ([]byte, error)) []Obstacle {
	return nil
}

// makeOwn leaves the units as a person wrote them.
func (unitsKind) makeOwn(context.Context, *Inspector, netip.Prefix, func(netip.Addr) bool) error {
	return nil
}
