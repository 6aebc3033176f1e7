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

// ServeLimit is the time after which a sandbox that serves a backup is stopped, in case its user has forgotten it.
const ServeLimit = 12 * time.Hour

// sandboxRehearser rehearses a promotion in a sandboxed, transient systemd unit.
type sandboxRehearser struct {
	cfg         *config.Config
	unit        string                                       // the name of the sandbox's unit, without .service
	parentDir   string                                       // where the rehearsal creates its working directories
	serve       func(context.Context, rehearse.Served) error // if not nil, the sandbox's API keeps running until it returns
	replicaPath string                                       // the replica's database file
	mirrorDir   string                                       // directory with the replicated identity
	systemd     *systemd.Manager
	board       func() kubeadm.Board // returns this host's name and address for kubeadm's files
}

func (r *sandboxRehearser) dir() string { return filepath.Join(r.parentDir, "rehearsal") }

// hasLeftovers reports whether a rehearsal has left one of its directories, so that Clean has work to do.
func (r *sandboxRehearser) hasLeftovers() bool {
	_, dirErr := os.Stat(r.dir())
	_, imagesErr := os.Stat(r.imagesDir())
	return dirErr == nil || imagesErr == nil
}

// Clean stops the sandbox, deletes its directory, and unmounts its images.
func (r *sandboxRehearser) Clean(ctx context.Context) error {
	return errors.Join(r.systemd.EndSandbox(ctx, r.unit), rehearse.Clean(r.dir()), r.unmountImages(ctx))
}

// Rehearse tries the promotion for term on a copy of the replica, and starts the control plane on it in the sandbox. If
// the control plane's command lines cannot be determined, only the database is tested, and the report says why.
//
// Normally the sandbox ends as soon as its API is ready. If r.serve is set, so that a user can look into a backup, the
// API keeps running until r.serve returns.
func (r *sandboxRehearser) Rehearse(ctx context.Context, term uint64) rehearse.Report {
	cp := r.cfg.Candidate.ControlPlane
	memory := r.cfg.Candidate.Rehearsal.Memory
	startTimeout := cp.API.StartTimeout
	sandbox := systemd.Sandbox{Name: r.unit, Description: "relevo: rehearsal of a promotion",
		Write: []string{r.dir()}, Memory: uint64(memory), Limit: startTimeout + 30*time.Second, BindsTo: Unit}
	if r.serve != nil { // the user's command runs this sandbox, so it may last long, and does not end with the agent
		sandbox.Limit = ServeLimit
		sandbox.BindsTo = ""
	}
	mirror := files.NewMirror(r.mirrorDir, IdentityOf(&cp))
	if err := mirror.Load(); err != nil {
		return rehearse.Report{Depth: rehearse.Database, Err: err}
	}
	programs, programsErr := r.programs(ctx, &sandbox, mirror)
	defer func() { _ = r.unmountImages(context.WithoutCancel(ctx)) }() // Clean tries again
	var sandboxErr error
	report := rehearse.Rehearse(ctx, rehearse.Config{
		Dir:       r.dir(),
		Copy:      r.replicaPath,
		Store:     datastoreOf(cp).rehearse,
		Datastore: cp.Datastore.Path,
		Mirror:    r.mirrorDir,
		Identity:  cp.Identity,
		More:      mirror.More(),
		DataDir:   cp.DataDir,
		Term:      term,
		Programs:  programs,
		API: rehearse.API{
			URL:            cp.API.URL,
			ServerName:     cp.API.ServerName,
			CAFile:         cp.API.CAFile,
			TokenFile:      cp.API.TokenFile,
			ClientCertFile: cp.API.ClientCertFile,
			ClientKeyFile:  cp.API.ClientKeyFile,
			Addresses:      r.addresses(),
		},
		Memory:    memory,
		Available: health.MemoryAvailable,
		Start:     startTimeout,
		Serve:     r.serve,
		Sandbox: func(ctx context.Context, spec string) error {
			sandbox.Command = []string{"/usr/bin/relevo", "rehearsal", spec}
			sandboxErr = r.systemd.RunSandbox(ctx, sandbox)
			return sandboxErr
		},
	})
	if errors.Is(sandboxErr, systemd.ErrCanceled) { // the sandbox was stopped from outside, which explains any error of its programs
		report.Err = sandboxErr
	}
	if programsErr != nil && report.Err == nil && report.Depth == rehearse.Database {
		report.WhyNotStarted = programsErr.Error()
	}
	return report
}

// programs returns the command lines that the rehearsal runs in place of the control plane's units. For k3s it also
// gives the sandbox the environment of k3s's unit.
func (r *sandboxRehearser) programs(ctx context.Context, sandbox *systemd.Sandbox, mirror *files.Mirror) (programs []rehearse.Program, err error) {
	cp := r.cfg.Candidate.ControlPlane
	switch kind := traitsOf(cp); {
	case kind.Pods: // kubeadm
		return r.podPrograms(ctx, mirror)
	case kind.OneProgram: // k3s
		command, err := r.systemd.Exec(ctx, cp.Units[0])
		if err != nil {
			return nil, err
		}
		// An error of Read is ignored: k3s rejects the same settings in the rehearsal, with its own message.
		settings, _ := k3s.Read("/", command)
		sandbox.Environment = command.Environment
		sandbox.EnvironmentFiles = command.EnvironmentFiles
		program, err := rehearse.K3sServer(command.Path, k3s.Arguments("/", command), cp.DataDir, settings)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", cp.Units[0], err)
		}
		return []rehearse.Program{program}, nil
	}
	for _, unit := range cp.Units {
		if _, _, err := r.systemd.CommandLine(ctx, unit); err != nil { // fails unless the unit has exactly one ExecStart=
			return nil, err
		}
		command, err := r.systemd.Exec(ctx, unit)
		if err != nil {
			return nil, err
		}
		program := rehearse.Program{Argv: append([]string{command.Path}, k3s.Arguments("/", command)...)}
		for name, value := range k3s.Variables("/", command) {
			program.Env = append(program.Env, name+"="+value)
		}
		programs = append(programs, program)
	}
	return programs, nil
}

// addresses returns the addresses that the sandbox needs, because the control plane may be configured to use them: the
// virtual IP and this host's own IPv4 addresses. If one is missing, the control plane fails in the rehearsal and names
// it.
func (r *sandboxRehearser) addresses() (addresses []string) {
	if vip := r.cfg.Candidate.VIP; vip != nil {
		addresses = append(addresses, vip.Address.Addr().String())
	}
	hostAddrs, _ := net.InterfaceAddrs()
	for _, hostAddr := range hostAddrs {
		prefix, err := netip.ParsePrefix(hostAddr.String())
		ip := prefix.Addr()
		if err == nil && ip.Is4() && ip.IsGlobalUnicast() && !slices.Contains(addresses, ip.String()) {
			addresses = append(addresses, ip.String())
		}
	}
	return addresses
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
	client, err := kube.New(kube.Config{URL: spec.API.URL, ServerName: spec.API.ServerName, CAFile: spec.API.CAFile, TokenFile: spec.API.TokenFile,
		ClientCertFile: spec.API.ClientCertFile, ClientKeyFile: spec.API.ClientKeyFile})
	if err != nil {
		return rehearse.Abort(spec, fmt.Errorf("create the API client of the rehearsal: %w", err))
	}
	defer client.Close()
	return rehearse.RunInSandbox(ctx, spec, client)
}

// setUpNetwork gives the sandbox's empty network namespace what an API server looks for when it starts: the host's
// addresses and a default route, all on the loopback interface.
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
		addr, err := netlink.ParseAddr(ip + "/32")
		if err != nil {
			return err
		}
		if err := netlink.AddrAdd(loopback, addr); err != nil {
			return err
		}
	}
	return netlink.RouteAdd(&netlink.Route{LinkIndex: loopback.Attrs().Index, Scope: netlink.SCOPE_LINK, Dst: &net.IPNet{IP: net.IPv4zero, Mask: net.CIDRMask(0, 32)}})
}

// sandboxLoopback returns the loopback interface among links. It fails if another interface is up, because the network
// is then not isolated. Interfaces that are down are allowed: tunnel modules put a fallback device into every new
// namespace (tunl0, sit0, gre0, ip6tnl0 and more).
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
