package host

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/rehearse"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// ServeLimit ends a sandbox that a person has forgotten.
const ServeLimit = 12 * time.Hour

// sandboxRehearser rehearses a promotion in a sandbox of systemd.
type sandboxRehearser struct {
	cfg     *config.Config
	unit    string // the service of the sandbox, without .service
	in      string // the directory in which it makes its own
	serve   func(context.Context, rehearse.Served) error
	copy    string // the copy of the master's datastore
	mirror  string // folder with the copy of its identity
	systemd *systemd.Manager
	board   func() kubeadm.Board // this host, in kubeadm's files
}

func (r *sandboxRehearser) dir() string { return filepath.Join(r.in, "rehearsal") }

// begun reports whether there may be anything to clean.
func (r *sandboxRehearser) begun() bool {
	_, noDir := os.Stat(r.dir())
	_, noImages := os.Stat(r.imagesDir())
	return noDir == nil || noImages == nil
}

func (r *sandboxRehearser) Clean(ctx context.Context) error {
	return errors.Join(r.systemd.EndSandbox(ctx, r.unit), rehearse.Clean(r.dir()), r.hideImages(ctx))
}

func (r *sandboxRehearser) Rehearse(ctx context.Context, term uint64) rehearse.Report {
	cp := r.cfg.Candidate.ControlPlane
	memory, limit := r.cfg.Candidate.Rehearsal.Memory, cp.API.StartTimeout
	box := systemd.Sandbox{Name: r.unit, Description: "relevo: rehearsal of a promotion",
		Write: []string{r.dir()}, Memory: uint64(memory), Limit: limit + 30*time.Second, BindsTo: Unit}
	if r.serve != nil { // it needs no agent
		box.Limit, box.BindsTo = ServeLimit, ""
	}
	mirror := files.NewMirror(r.mirror, IdentityOf(&cp))
	if err := mirror.Load(); err != nil {
		return rehearse.Report{Depth: rehearse.Database, Err: err}
	}
	programs, perr := r.programs(ctx, &box, mirror)
	defer func() { _ = r.hideImages(context.WithoutCancel(ctx)) }() // Clean tries again
	var ended error
	report := rehearse.Rehearse(ctx, rehearse.Config{
		Dir: r.dir(), Copy: r.copy, Store: datastoreOf(cp).rehearse, Datastore: cp.Datastore.Path, Mirror: r.mirror, Identity: cp.Identity, More: mirror.More(), DataDir: cp.DataDir, Term: term, Programs: programs,
		API: rehearse.API{URL: cp.API.URL, ServerName: cp.API.ServerName, CAFile: cp.API.CAFile, TokenFile: cp.API.TokenFile, ClientCertFile: cp.API.ClientCertFile, ClientKeyFile: cp.API.ClientKeyFile,
			Addresses: r.addresses()},
		Memory: memory, Available: health.MemoryAvailable, Start: limit, Serve: r.serve,
		Sandbox: func(ctx context.Context, spec string) error {
			box.Command = []string{"/usr/bin/relevo", "rehearsal", spec}
			ended = r.systemd.RunSandbox(ctx, box)
			return ended
		},
	})
	if errors.Is(ended, systemd.ErrCanceled) { // what the programs said of their end is no result
		report.Err = ended
	}
	if perr != nil && report.Err == nil && report.Depth == rehearse.Database {
		report.Shallow = perr.Error()
	}
	return report
}

// programs returns the command lines of the control plane's units. It puts the environment of k3s into the
// sandbox.
func (r *sandboxRehearser) programs(ctx context.Context, box *systemd.Sandbox, mirror *files.Mirror) (out []rehearse.Program, err error) {
	cp := r.cfg.Candidate.ControlPlane
	switch kind := traits(cp); {
	case kind.Pods:
		return r.podPrograms(ctx, mirror)
	case kind.OneProgram:
		e, err := r.systemd.Exec(ctx, cp.Units[0])
		if err != nil {
			return nil, err
		}
		// An error of Read does not matter: k3s refuses the same in the rehearsal, with its own message.
		told, _ := k3s.Read("/", e)
		box.Environment, box.EnvironmentFiles = e.Environment, e.EnvironmentFiles
		p, err := rehearse.K3sServer(e.Path, k3s.Arguments("/", e), cp.DataDir, told)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", cp.Units[0], err)
		}
		return []rehearse.Program{p}, nil
	}
	for _, u := range cp.Units {
		if _, _, err := r.systemd.CommandLine(ctx, u); err != nil {
			return nil, err
		}
		e, err := r.systemd.Exec(ctx, u)
		if err != nil {
			return nil, err
		}
		p := rehearse.Program{Argv: append([]string{e.Path}, k3s.Arguments("/", e)...)}
		for name, value := range k3s.Variables("/", e) {
			p.Env = append(p.Env, name+"="+value)
		}
		out = append(out, p)
	}
	return out, nil
}

// addresses returns the addresses that the control plane may be configured to use: this host's and the
// virtual IP. If one is missing here, the control plane fails in the rehearsal and names it.
func (r *sandboxRehearser) addresses() (out []string) {
	if v := r.cfg.Candidate.VIP; v != nil {
		out = append(out, v.Address.Addr().String())
	}
	all, _ := net.InterfaceAddrs()
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Is4() && p.Addr().IsGlobalUnicast() && !slices.Contains(out, p.Addr().String()) {
			out = append(out, p.Addr().String())
		}
	}
	return out
}

// RunRehearsal runs the rehearsal that the file at path describes. It is called in the sandbox.
func RunRehearsal(ctx context.Context, path string) error {
	spec, err := rehearse.ReadSpec(path)
	if err != nil {
		return err
	}
	if err := setUpNetwork(spec.API.Addresses); err != nil {
		return rehearse.Abort(spec, fmt.Errorf("set up the network of the rehearsal: %w", err))
	}
	c, err := kube.New(kube.Config{URL: spec.API.URL, ServerName: spec.API.ServerName, CAFile: spec.API.CAFile, TokenFile: spec.API.TokenFile,
		ClientCertFile: spec.API.ClientCertFile, ClientKeyFile: spec.API.ClientKeyFile})
	if err != nil {
		return rehearse.Abort(spec, fmt.Errorf("create the API client of the rehearsal: %w", err))
	}
	defer c.Close()
	return rehearse.RunInSandbox(ctx, spec, c)
}

// setUpNetwork gives the empty network of the sandbox what an API server looks for when it starts: a
// default route, and the addresses of the host. All lead to loopback.
func setUpNetwork(addresses []string) error {
	links, err := netlink.LinkList()
	if err != nil {
		return err
	}
	loopback, err := sandboxLoopback(links)
	if err != nil {
		return err
	}
	if err := netlink.LinkSetUp(loopback); err != nil {
		return err
	}
	for _, ip := range addresses {
		a, err := netlink.ParseAddr(ip + "/32")
		if err != nil {
			return err
		}
		if err := netlink.AddrAdd(loopback, a); err != nil {
			return err
		}
	}
	return netlink.RouteAdd(&netlink.Route{LinkIndex: loopback.Attrs().Index, Scope: netlink.SCOPE_LINK, Dst: &net.IPNet{IP: net.IPv4zero, Mask: net.CIDRMask(0, 32)}})
}

// sandboxLoopback returns the loopback interface, unless the links are those of a connected host. Tunnel modules put
// a fallback device into every new namespace (tunl0, sit0, gre0, ip6tnl0 and more), which stays down.
func sandboxLoopback(links []netlink.Link) (netlink.Link, error) {
	var loopback netlink.Link
	for _, link := range links {
		switch attrs := link.Attrs(); {
		case attrs.Flags&net.FlagLoopback != 0:
			loopback = link
		case attrs.Flags&net.FlagUp != 0:
			return nil, fmt.Errorf("interface %s is up, so the network is not isolated: check that PrivateNetwork= works with `sudo systemd-run -P -p PrivateNetwork=yes ip link`", attrs.Name)
		}
	}
	if loopback == nil {
		return nil, errors.New("the sandbox has no loopback interface")
	}
	return loopback, nil
}
