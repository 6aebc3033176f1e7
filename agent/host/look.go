package host

import (
	"context"
	"net/netip"

	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/systemd"
)

// DetectKubernetes detects the Kubernetes installation on this host, from its files, from systemd, and from a running
// etcd. The virtual IP of a removed installation of relevo, if there is one, becomes the first known address of the
// API.
func DetectKubernetes(ctx context.Context) detect.Found {
	manager := systemd.NewManager()
	defer manager.Close()
	found := detect.Look("/", detect.Systemd{
		Runs: func(unit string) bool {
			state, err := manager.State(ctx, unit)
			return err == nil && !state.Down()
		},
		Exec: func(unit string) systemd.Exec {
			command, _ := manager.Exec(ctx, unit) // without systemd there are no units
			return command
		},
	})
	if kept := KeptAddress(UnitDir); kept.IsValid() { // the virtual IP of an earlier installation of relevo
		found.KnownAPIAddresses = append([]netip.Addr{kept}, found.KnownAPIAddresses...)
	}
	if foundEtcd := found.Etcd; foundEtcd != nil && found.Runs {
		// An error is ignored here, because the agent reports an etcd that it cannot reach.
		if members, _ := etcd.Members(ctx, etcd.Endpoint{URL: foundEtcd.URL, CAFile: foundEtcd.CA, CertFile: foundEtcd.Cert, KeyFile: foundEtcd.Key}); len(members) > 1 {
			found.RejectMultiMemberEtcd()
		}
	}
	return found
}
