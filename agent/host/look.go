package host

import (
	"context"
	"net/netip"

	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/systemd"
)

// Look returns what relevo can see of Kubernetes on this host.
func Look(ctx context.Context) detect.Found {
	m := systemd.NewManager()
	defer m.Close()
	found := detect.Look("/", detect.Systemd{
		Runs: func(unit string) bool {
			s, err := m.State(ctx, unit)
			return err == nil && !s.Down()
		},
		Exec: func(unit string) systemd.Exec {
			e, _ := m.Exec(ctx, unit) // without systemd there are no units
			return e
		},
	})
	if kept := KeptAddress(UnitDir); kept.IsValid() { // the virtual IP from before relevo was removed
		found.Told = append([]netip.Addr{kept}, found.Told...)
	}
	if e := found.Etcd; e != nil && found.Runs {
		// An error does not matter here: the agent tells if it cannot reach etcd.
		if members, _ := etcd.Members(ctx, etcd.Endpoint{URL: e.URL, CAFile: e.CA, CertFile: e.Cert, KeyFile: e.Key}); len(members) > 1 {
			found.SeveralMembers()
		}
	}
	return found
}
