package status

import (
	"maps"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// noDeploy returns [api.Status.NoDeploy]. In doubt it is false, and the deployment's plan decides.
func (in observations) noDeploy() bool {
	otherKind := false
	onlyARMv6 := len(in.answers) > 0
	for _, a := range in.answers {
		if a.Kind == string(config.KindK3s) {
			return false
		}
		otherKind = otherKind || a.Kind != ""
		onlyARMv6 = onlyARMv6 && (a.ARMv6 || a.Role == api.RoleGuest)
	}
	return otherKind || onlyARMv6
}

// deployableHost returns a host of a cluster of k3s that is no candidate and may become one, or "".
func (in observations) deployableHost() (host string) {
	runsK3s := false
	for _, node := range slices.Sorted(maps.Keys(in.answers)) {
		a := in.answers[node]
		runsK3s = runsK3s || a.Kind == string(config.KindK3s)
		if host == "" && a.Kind == "" && !a.ARMv6 && a.Role != api.RoleGuest {
			host = node
		}
	}
	if !runsK3s {
		return ""
	}
	return host
}
