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

// What a board needs to keep an API server running for nothing, with hot_standby: auto.
const (
	hotMemory     = 1 << 30 // bytes that are available before it starts
	hotProcessors = 4
)

// newHotStandby returns nil on a host whose control plane cannot run on a standby: k3s is one program
// with its datastore, and an etcd accepts writes. why is set if only the size of the board is against it.
func newHotStandby(h Config, m *systemd.Manager, f *replica.Follower) (s *hotstandby.Standby, why string) {
	c := h.Config.Candidate
	cp := c.ControlPlane
	if cp.Kind != config.KindUnits || cp.Datastore.Kind != config.DatastoreKine || c.HotStandby == config.HotOff {
		return nil, ""
	}
	if c.HotStandby == config.HotAuto && !hasRoom() {
		return nil, fmt.Sprintf("this host has fewer than %d processors or %d MiB of memory to spare; `hot_standby: on` under candidate runs it all the same", hotProcessors, hotMemory>>20)
	}
	return hotstandby.New(hotstandby.Config{
		Units: cp.Units, Datastore: cp.Datastore.Path, Copy: f.CopyPath(), Port: config.PortOf(cp.API.URL), BindsTo: Unit, Systemd: m, Clock: h.Clock,
		Identity: func(ctx context.Context) error {
			_, err := files.Install(ctx, f.MirrorDir(), IdentityOf(&cp))
			return err
		},
		Digest: f.Identity().Digest, Memory: health.MemoryAvailable, StartTimeout: cp.API.StartTimeout, Log: h.Log,
	}), ""
}

func hasRoom() bool {
	free, err := health.MemoryAvailable()
	return err == nil && free >= hotMemory && runtime.NumCPU() >= hotProcessors
}
