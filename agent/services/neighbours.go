package services

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/avahi"
)

// A neighbour is another cluster on the same network, as its agents announce it. The agent only tells people
// about it: mDNS proves nothing. But two clusters on one network are more often a mistake than a wish, and
// both may have the same virtual IP.

const (
	neighboursTurn = 10 * time.Second // between two looks
	maxNeighbours  = 8                // clusters, and nodes of each
)

// OtherClusters returns the clusters in found, by ID, without the one whose ID is own. It skips addresses for
// which ours returns true: a member's cluster may be announced under a second ID for a while.
func OtherClusters(found []avahi.Entry, own string, ours func(netip.Addr) bool) []api.Neighbour {
	var out []api.Neighbour
	for _, e := range found {
		id := e.Value(cluster.TextCluster)
		if e.Type != cluster.AgentType || len(id) < 8 || id == own || e.Local || ours(e.Addr) {
			continue
		}
		i := slices.IndexFunc(out, func(n api.Neighbour) bool { return n.ClusterID == id })
		if i < 0 {
			if len(out) == maxNeighbours {
				continue
			}
			i = len(out)
			out = append(out, api.Neighbour{ClusterID: id, Cluster: cmp.Or(e.Value(cluster.TextName), "?")})
		}
		n := &out[i]
		if len(n.Nodes) < maxNeighbours && !slices.Contains(n.Nodes, e.Name) {
			n.Nodes = append(n.Nodes, e.Name)
		}
		if ip, err := netip.ParseAddr(e.Value(cluster.TextVIP)); err == nil && n.VIP == "" {
			n.VIP = ip.String()
		}
	}
	slices.SortStableFunc(out, func(x, y api.Neighbour) int { return cmp.Compare(x.ClusterID, y.ClusterID) })
	return out
}

// Neighbours looks for clusters until ctx ends, on a host that belongs to none. backend is the value of
// mdns.backend.
func Neighbours(ctx context.Context, backend string) []api.Neighbour {
	b := avahi.New(avahi.Config{Backend: backend, Browse: []string{cluster.AgentType}, Log: slog.New(slog.DiscardHandler)})
	b.Run(ctx) // it ends with ctx
	return OtherClusters(b.Found(), "", func(netip.Addr) bool { return false })
}

// watchNeighbours looks for neighbours until ctx ends, and logs each once.
func (a *Announcer) watchNeighbours(ctx context.Context) error {
	if a.cluster.Config.MDNS.Backend == "off" {
		return nil
	}
	t := time.NewTicker(neighboursTurn)
	defer t.Stop()
	said := map[string]bool{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		now := a.lookForNeighbours(a.cluster.Announcements.Found())
		for _, n := range now {
			if len(said) < 16*maxNeighbours && !said[n.ClusterID] {
				said[n.ClusterID] = true
				a.log.Warn("another cluster is on this network", "cluster", n.Cluster, "id", n.ClusterID, "nodes", strings.Join(n.Nodes, " "), "vip", n.VIP)
			}
		}
	}
}

// lookForNeighbours keeps the neighbours in found for Neighbours, and returns them.
func (a *Announcer) lookForNeighbours(found []avahi.Entry) []api.Neighbour {
	members := map[string]bool{a.cluster.Addr.Load().String(): true}
	for _, m := range a.cluster.Pool.Members() {
		members[m.Addr] = true
	}
	now := OtherClusters(found, a.cluster.Identity.ClusterID(), func(ip netip.Addr) bool { return members[ip.String()] })
	a.neighbours.Store(&now)
	return now
}

// Neighbours returns the neighbours that were seen last.
func (a *Announcer) Neighbours() []api.Neighbour {
	if n := a.neighbours.Load(); n != nil {
		return *n
	}
	return nil
}

// NeighbourProblems tells which neighbours have the same virtual IP or the same name as this cluster. Any other
// neighbour is no problem.
func NeighbourProblems(near []api.Neighbour, cluster string, vip netip.Addr) (out []api.Problem) {
	for _, n := range near {
		who := fmt.Sprintf("the cluster %s (%.8s…) on this network", n.Cluster, n.ClusterID)
		seen := "announced by " + strings.Join(n.Nodes, ", ")
		switch {
		case vip.IsValid() && n.VIP == vip.String():
			out = append(out, api.Problem{Severity: api.Critical, Code: api.CodeNeighbourVIP, Values: api.Values{Name: n.Cluster}, What: who + " has the same virtual IP, " + n.VIP, Why: seen,
				Do: "give one of them another: both masters would answer for it"})
		case n.Cluster == cluster:
			out = append(out, api.Problem{Severity: api.Warning, Code: api.CodeNeighbourName, Values: api.Values{Name: n.Cluster}, What: who + " has the same name, but is another cluster", Why: seen,
				Do: "if `relevo init` was run twice by mistake, give those hosts to this cluster (`relevo join --leave-old TOKEN`; docs/install.md, Two clusters); else give one of them another name"})
		}
	}
	return out
}

// Finding tells the same for the doctor.
func Finding(near []api.Neighbour, cluster string, vip netip.Addr) api.Finding {
	f := api.Finding{Check: "other clusters", Result: api.FindingOK, What: "no other cluster is on this network"}
	var names []string
	for _, n := range near {
		names = append(names, fmt.Sprintf("%s (%.8s…, %s)", n.Cluster, n.ClusterID, strings.Join(n.Nodes, ", ")))
	}
	if len(names) > 0 {
		f.What = "on this network too, with members of their own: " + strings.Join(names, "; ")
	}
	for _, p := range NeighbourProblems(near, cluster, vip) {
		f.What, f.Do, f.Result = p.What+", "+p.Why, p.Do, api.FindingWarning
		if p.Severity == api.Critical {
			f.Result = api.FindingWrong
			break
		}
	}
	return f
}
