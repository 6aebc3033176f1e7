package status

import (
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
