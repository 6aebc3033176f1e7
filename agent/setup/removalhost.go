package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/failover/fence"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/durable"
)

// boundUnits returns the drop-ins that let units start only with the lease.
func boundUnits() []string {
	paths, _ := filepath.Glob(host.UnitDir + "/*.d/50-relevo.conf") // the pattern is right
	return paths
}

// unreachable reports whether nothing accepts connections at the URL of an API. An unknown URL proves nothing.
func unreachable(ctx context.Context, apiURL string) bool {
	u, err := url.Parse(apiURL)
	if err != nil || u.Port() == "" {
		return false
	}
	dialer := net.Dialer{Timeout: 2 * time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", u.Host)
	if err != nil {
		return true
	}
	conn.Close()
	return false
}

func (r *removal) isKubeadm() bool { return r.cfg.Candidate.ControlPlane.Kind == config.KindKubeadm }

// kubeadmRuns reports whether the kubelet has a control plane that no agent has adopted yet.
func (r *removal) kubeadmRuns() bool {
	_, err := os.Lstat(kubeadm.Manifest(kubeadm.Dir, "kube-apiserver"))
	return r.isKubeadm() && err == nil
}

// stopAgent stops the agent and what would act in its place.
func (r *removal) stopAgent(ctx context.Context) error {
	for _, unit := range []string{host.Unit, kubeadm.WatchUnit, host.LeaseWatchUnit, host.WorkerUnit} {
		if err := r.systemd.Stop(ctx, unit); err != nil {
			return err
		}
	}
	return nil
}

// endLease stops what still runs on a lease, as the fence would have later.
func (r *removal) endLease(ctx context.Context) error {
	l, err := leasefile.Read(leasefile.DefaultPath)
	if err != nil {
		return gate.Lift(true) // no lease, so nothing runs on it
	}
	l.Deadline, l.Start = leasefile.Boottime()+l.TTL, false // the units get as long to stop as ever
	if err := leasefile.Write(leasefile.DefaultPath, l); err != nil {
		return err
	}
	return fence.New(leasefile.DefaultPath, r.systemd, io.Discard).Stop(ctx, l)
}

// becomeWorker makes the units of a standby start at boot, which the agent did so far. postrm frees and
// disables those of the control plane.
func (r *removal) becomeWorker(ctx context.Context) error {
	if err := r.endLease(ctx); err != nil || r.cfg.Candidate == nil || len(boundUnits()) == 0 {
		return err
	}
	units, err := r.loaded(ctx, r.cfg.Candidate.ControlPlane.StandbyUnits)
	if err != nil {
		return err
	}
	if len(units) == 0 && len(r.cfg.Candidate.ControlPlane.StandbyUnits) > 0 {
		r.say("this host is no node of Kubernetes, since it lacks %s: docs/k3s.md tells how to install that", strings.Join(r.cfg.Candidate.ControlPlane.StandbyUnits, ", "))
	}
	return r.enable(ctx, units)
}

// loaded leaves out the units that this host does not have. Not every k3s server has an agent's unit.
func (r *removal) loaded(ctx context.Context, units []string) (out []string, err error) {
	for _, unit := range units {
		s, err := r.systemd.State(ctx, unit)
		if err != nil {
			return nil, err
		}
		if s.Load == "loaded" {
			out = append(out, unit)
		}
	}
	return out, nil
}

// enable starts units now and at each boot. It does not wait: one that is broken would hold apt for ever.
func (r *removal) enable(ctx context.Context, units []string) error {
	if len(units) == 0 {
		return nil
	}
	// add-wants is for units without an [Install] section, which relevo could start all the same.
	for _, args := range [][]string{{"enable", "--no-reload"}, {"add-wants", "multi-user.target"}, {"start", "--no-block"}} {
		if err := systemctl(ctx, append(args, units...)...); err != nil {
			return err
		}
	}
	return nil
}

// keepAddress writes the unit that keeps the virtual IP. It has no effect before giveBack enables it.
func (r *removal) keepAddress() error {
	v := r.cfg.Candidate.VIP
	if v == nil {
		return nil
	}
	if _, err := exec.LookPath("ip"); err != nil {
		return errors.New("without relevo the virtual IP needs the program ip: run `sudo apt install iproute2`")
	}
	usual, _, _ := host.ChooseInterface(r.cfg.Interface, v.Address.Addr()) // Home tells if none fits
	a, err := vip.New(vip.Config{Prefix: v.Address, Interface: v.Interface, AgentInterface: usual, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	ifname, err := a.Home()
	if err != nil {
		return err
	}
	return host.WriteAddressUnit(host.UnitDir, a.IP(), ifname, v.Interface != "")
}

// giveBack makes the control plane and the virtual IP the host's own, without stopping either. It can be
// repeated. Until its last step the host is still a member, whose agent would take all of it back.
func (r *removal) giveBack(ctx context.Context) error {
	// If the agent did not end in a pause, its rules would silence the API for good.
	if err := errors.Join(gate.Open(false), gate.Lift(false)); err != nil {
		return err
	}
	c := r.cfg.Candidate
	standby, err := r.loaded(ctx, c.ControlPlane.StandbyUnits)
	if err == nil && len(standby) > 0 {
		err = systemctl(ctx, append([]string{"disable", "--now"}, standby...)...)
	}
	if err != nil {
		return err
	}
	units, dropIns := slices.Clone(c.ControlPlane.Units), boundUnits()
	if r.isKubeadm() {
		units, dropIns = []string{kubeadm.KubeletUnit}, append(dropIns, host.KubeletDropIn)
	}
	for _, path := range dropIns {
		if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		_ = os.Remove(filepath.Dir(path)) // if it is empty
	}
	if r.isKubeadm() {
		if err := r.releasePods(ctx); err != nil {
			return err
		}
	}
	if c.VIP != nil {
		units = append(units, host.AddressUnit)
	}
	if err := errors.Join(r.systemd.Reload(ctx), r.enable(ctx, units)); err != nil {
		return err
	}
	// An agent that is installed again must not go on as a member: the boards that voted with it may be gone,
	// and it would stop the control plane for want of a lease.
	was, _ := peer.Earlier(r.target.PKI, r.target.Gossip)
	if _, err := r.target.setAside(was, func(string) bool { return true }, false); err != nil {
		return err
	}
	if err := leasefile.Remove(leasefile.DefaultPath); err != nil {
		return err
	}
	syscall.Sync() // systemctl does not, and a power cut must not leave the units disabled
	r.say("the control plane goes on here without a standby, and starts at boot: %s", strings.Join(units, ", "))
	if c.VIP != nil {
		r.say("%s keeps the virtual IP %v on this host", host.AddressUnit, c.VIP.Address.Addr())
	}
	return nil
}

// releasePods ends relevo-kubeadm.service and leaves the pods to the kubelet. The service ends them when it
// gets SIGTERM and after it has stopped, so it is stopped without either. That needs no help from the process, which an
// upgrade leaves running.
func (r *removal) releasePods(ctx context.Context) (err error) {
	dir := "/run/systemd/system/" + kubeadm.Unit + ".d"
	path := filepath.Join(dir, "90-removal.conf")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, os.Remove(path))
		_ = os.Remove(dir) // if it is empty
		err = errors.Join(err, r.systemd.Reload(context.WithoutCancel(ctx)))
	}()
	if err := durable.Replace(path, []byte("[Service]\nExecStopPost=\nKillSignal=SIGKILL\n"), 0o644); err != nil {
		return err
	}
	if err := r.systemd.Reload(ctx); err != nil {
		return err
	}
	if err := r.systemd.Stop(ctx, kubeadm.Unit); err != nil {
		return err
	}
	if err := r.systemd.ResetFailed(ctx, kubeadm.Unit); err != nil {
		return err
	}
	pods := kubeadm.Pods{Dir: kubeadm.Dir, Mark: kubeadm.MarkPath, Kubelet: r.systemd}
	if err := pods.Release(ctx); err != nil {
		return fmt.Errorf("leave the control plane to the kubelet: %w", err)
	}
	return nil
}
