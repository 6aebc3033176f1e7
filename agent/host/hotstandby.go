package host

import (
	"context"
	"fmt"
	"runtime"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/hotstandby"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// With hot_standby: auto, a host needs these resources to keep an idle API server running.
const (
	hotStandbyMemory     = 1 << 30 // bytes that must be available before the API server starts
	hotStandbyProcessors = 4
)

// AlwaysHot reports whether this host keeps its API server running all the time that it is a standby.
func (h *Host) AlwaysHot() bool { return h.Hot != nil && h.NotHotReason == "" }

// newHotStandby returns the component that runs an API server on this host's replica for a faster takeover, or nil if
// the host is not to have one. That works only for a control plane of separate units with kine: k3s contains its
// datastore in the same program, and an etcd would accept writes. whyNot is set if the host has too little memory or too
// few processors to keep it running.
func newHotStandby(cfg Config, manager *systemd.Manager, follower *replica.Follower) (standby *hotstandby.Standby, whyNot string) {
	candidate := cfg.Config.Candidate
	cp := candidate.ControlPlane
	if cp.Kind != config.KindUnits || cp.Datastore.Kind != config.DatastoreKine || candidate.HotStandby == config.HotOff {
		return nil, ""
	}
	if candidate.HotStandby == config.HotAuto && !hasResourcesForHotStandby() {
		whyNot = fmt.Sprintf("this host has fewer than %d processors or %d MiB of memory to spare; `hot_standby: on` under candidate keeps it running all the same", hotStandbyProcessors, hotStandbyMemory>>20)
	}
	return hotstandby.New(hotstandby.Config{
		Units:     cp.Units,
		Datastore: cp.Datastore.Path,
		Copy:      follower.CopyPath(),
		Port:      config.PortOf(cp.API.URL),
		BindsTo:   Unit,
		Systemd:   manager,
		Clock:     cfg.Clock,
		Identity: func(ctx context.Context) error {
			_, err := files.Install(ctx, follower.MirrorDir(), IdentityOf(&cp))
			return err
		},
		Digest:       follower.Identity().Digest,
		Memory:       health.MemoryAvailable,
		StartTimeout: cp.API.StartTimeout,
		Log:          cfg.Log,
	}), whyNot
}

func hasResourcesForHotStandby() bool {
	free, err := health.MemoryAvailable()
	return err == nil && free >= hotStandbyMemory && runtime.NumCPU() >= hotStandbyProcessors
}
