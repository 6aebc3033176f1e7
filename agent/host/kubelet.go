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
	// Gone tells why a unit that is stopped or absent cannot simply be started.
	Gone *controlplane.Obstacle `json:"gone,omitempty"`
}

// KubeletState is "" for a unit that runs, or that systemd keeps restarting.
type KubeletState string

const (
	KubeletChanging KubeletState = "changing" // it has just started or is about to, or the host shuts down
	KubeletStopped  KubeletState = "stopped"
	KubeletAbsent   KubeletState = "absent" // it was uninstalled, or has a name that relevo does not know
)

const (
	// KubeletGrace is how long a Node may stay NotReady after the start of its kubelet or of the API.
	KubeletGrace = time.Minute
	// crashLoop is the number of automatic restarts after which a start earns no more grace.
	crashLoop = 3
)

// InspectKubelet asks systemd about this host's kubelet. c is nil on a host that is no candidate.
func InspectKubelet(ctx context.Context, c *config.Candidate, master bool) Kubelet {
	unit := kubeletUnit(ctx, c, master)
	if unit == "" {
		return Kubelet{}
	}
	m := systemd.NewManager()
	defer m.Close()
	return describeKubelet(ctx, m, unit)
}

// kubeletUnit returns "" on a host that is not meant to run a kubelet.
func kubeletUnit(ctx context.Context, c *config.Candidate, master bool) string {
	if c != nil && traits(c.ControlPlane).OneProgram {
		if master {
			return cmp.Or(c.ControlPlane.Units...)
		}
		return cmp.Or(c.ControlPlane.StandbyUnits...)
	}
	// k3s's uninstaller leaves this directory, so it also shows a worker whose unit is gone.
	_, err := os.Stat("/etc/rancher/node")
	if c == nil && err == nil {
		if found := Look(ctx); found.Unit != kubeadm.KubeletUnit {
			return cmp.Or(found.Standby, "k3s-agent.service")
		}
	}
	if _, err := os.Stat("/var/lib/kubelet"); err != nil {
		return ""
	}
	return kubeadm.KubeletUnit
}

func describeKubelet(ctx context.Context, m controlplane.UnitReader, unit string) Kubelet {
	state, err := m.State(ctx, unit)
	if err != nil {
		return Kubelet{}
	}
	install := controlplane.Redeploy
	if unit == kubeadm.KubeletUnit {
		install = "install the kubelet again"
	}
	k := Kubelet{Unit: unit, Gone: controlplane.UnitGone(unit, state, install)}
	switch {
	case k.Gone != nil && state.Load == "not-found":
		k.State = KubeletAbsent
	case k.Gone != nil:
		k.State = KubeletStopped
	case state.Down() && (state.Queued || shuttingDown(ctx, m)):
		k.State = KubeletChanging
	case state.Down():
		k.State = KubeletStopped
	case state.Started < KubeletGrace && state.Restarts < crashLoop:
		k.State = KubeletChanging
	}
	return k
}

func shuttingDown(ctx context.Context, m controlplane.UnitReader) bool {
	state, err := m.State(ctx, "shutdown.target")
	return err == nil && state.Queued
}
