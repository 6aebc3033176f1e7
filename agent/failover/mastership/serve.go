package mastership

import (
	"fmt"
	"net/http"

	"relevo.dev/relevo/agent/cluster/peer"
)

// PathReplica is the path below which a master gives its datastore and identity to standbys.
const PathReplica = "/v1/replica/"

// restrictToServers refuses members that neither vote nor are candidates: the identity contains the keys of
// the control plane.
func (s *Supervisor) restrictToServers(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from := peer.NodeOf(r)
		if !s.cluster.InRaft(from) {
			refusal := fmt.Sprintf("%s neither votes nor is a candidate, as far as %s knows: it gets no replica", from, s.node)
			http.Error(w, refusal, http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}
