package host

import (
	"cmp"
	"context"
	"os"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/systemd"
)

// Kubelet describes the unit that makes a host a Node: k3s's agent or server, or the kubelet.
type Kubelet struct {
	Unit  string       `json:"unit,omitempty"` // "" = not known
	State KubeletState `json:"state,omitempty"`
	// Gone tells why a stopped or absent unit cannot simply be started; nil = it can.
	Gone *controlplane.Obstacle `json:"gone,omitempty"`
}

// KubeletState tells why the kubelet's unit may not be working. It is "" for a unit that runs, or that systemd keeps
// restarting.
type KubeletState string

const (
	KubeletChanging KubeletState = "changing" // it has just started or is about to, or the host shuts down
	KubeletStopped  KubeletState = "stopped"
	KubeletAbsent   KubeletState = "absent" // it was uninstalled, or has a name that relevo does not know
)

const (
	// KubeletGrace is how long a Node may stay NotReady after the start of its kubelet or of the API.
	KubeletGrace = time.Minute
	// crashLoopRestarts is the number of automatic restarts from which a new start no longer gets KubeletGrace.
	crashLoopRestarts = 3
)

// InspectKubelet asks systemd for the state of this host's kubelet. candidate is nil on a host that is no candidate.
func InspectKubelet(ctx context.Context, candidate *config.Candidate, isMaster bool) Kubelet {
	unit := kubeletUnit(ctx, candidate, isMaster)
	if unit == "" {
		return Kubelet{}
	}
	manager := systemd.NewManager()
	defer manager.Close()
	return describeKubelet(ctx, manager, unit)
}

// kubeletUnit returns the unit that should run the kubelet on this host now: k3s's server on the master, k3s's agent on
// other k3s hosts, or kubelet.service. It returns "" on a host that is not meant to run a kubelet.
func kubeletUnit(ctx context.Context, candidate *config.Candidate, isMaster bool) string {
	if candidate != nil && traitsOf(candidate.ControlPlane).OneProgram {
		if isMaster {
			return cmp.Or(candidate.ControlPlane.Units...)
		}
		return cmp.Or(candidate.ControlPlane.StandbyUnits...)
	}
	// k3s's uninstaller leaves this directory, so it also shows a worker whose unit is gone.
	_, err := os.Stat("/etc/rancher/node")
	if hasRunK3s := err == nil; candidate == nil && hasRunK3s {
		if found := DetectKubernetes(ctx); found.Unit != kubeadm.KubeletUnit {
			return cmp.Or(found.Standby, "k3s-agent.service")
		}
	}
	if _, err := os.Stat("/var/lib/kubelet"); err != nil {
		return ""
	}
	return kubeadm.KubeletUnit
}

// describeKubelet tells from systemd's state whether unit, which runs this host's kubelet, is absent, stopped, or in
// transition (just started, about to start, or the host shuts down). State stays "" for a unit that has run for a while
// or is in a crash loop. The result is the zero Kubelet if systemd does not answer.
func describeKubelet(ctx context.Context, units controlplane.UnitReader, unit string) Kubelet {
	state, err := units.State(ctx, unit)
	if err != nil {
		return Kubelet{}
	}
	installAdvice := controlplane.RedeployAdvice
	if unit == kubeadm.KubeletUnit {
		installAdvice = "install the kubelet again"
	}
	kubelet := Kubelet{Unit: unit, Gone: controlplane.UnitGone(unit, state, installAdvice)}
	switch {
	case kubelet.Gone != nil && state.Load == "not-found":
		kubelet.State = KubeletAbsent
	case kubelet.Gone != nil:
		kubelet.State = KubeletStopped
	case state.Down() && (state.Queued || shuttingDown(ctx, units)):
		kubelet.State = KubeletChanging
	case state.Down():
		kubelet.State = KubeletStopped
	case state.Started < KubeletGrace && state.Restarts < crashLoopRestarts:
		kubelet.State = KubeletChanging
	}
	return kubelet
}

// shuttingDown reports whether systemd has begun to shut the host down.
func shuttingDown(ctx context.Context, units controlplane.UnitReader) bool {
	state, err := units.State(ctx, "shutdown.target")
	return err == nil && state.Queued
}
