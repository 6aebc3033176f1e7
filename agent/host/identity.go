package host

import (
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/replica/files"
)

// Identity reads the files that make a host this cluster's master: certificates, keys, tokens.
type Identity struct {
	Scan   *files.Scanner // this host's own files, which are the cluster's identity while it is the master
	Mirror *files.Mirror  // the replica of the master's files, on a standby
}

// IdentityOf returns the specification of the files that the configuration names as the identity.
func IdentityOf(cp *config.ControlPlane) files.Spec {
	return files.Spec{
		Roots:   cp.Identity,
		MayMiss: cp.MayMiss(),
		Needed:  cp.Needed(),
		Stored:  cp.Stored(),
		Applied: cp.Applied(),
		Hidden:  cp.Hidden(),
	}
}
