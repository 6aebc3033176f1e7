package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/util/sanitize"
)

const (
	// LookFor limits the search for existing clusters before a new one is created. Agents answer
	// within a fraction of a second.
	LookFor = 3 * time.Second
	// lookAgain limits the search after the new cluster has settled. A cluster that was created on
	// another host at the same moment is announced by then.
	lookAgain = 5 * time.Second
)

// founding announces that `relevo init` runs on this host, and lists the other hosts on which it
// runs: services.Founding.
type founding interface {
	Rivals() []services.Rival
	Decided()
	End()
}

// race decides which host creates a cluster if `relevo init` runs on several at once. founding is
// nil without mDNS.
type race struct {
	founding
	own string // random; the smallest number wins
}

func beginFounding(ctx context.Context, backend, node, init string) founding {
	return services.BeginFounding(ctx, backend, node, init)
}

// enter announces that init runs here. It does so before the search for clusters starts, so of two
// hosts that search at the same time at least one sees the other.
func (f *Init) enter(ctx context.Context, p *target) race {
	f.backend = string(p.settings().MDNS.Backend)
	if f.Neighbours == nil || f.backend == string(config.BackendOff) {
		f.backend = ""
	}
	r := race{own: fmt.Sprintf("%016x", rand.Uint64())}
	if f.backend == "" || f.begin == nil {
		return r
	}
	name := f.Node
	if name == "" {
		name, _ = os.Hostname()
	}
	r.founding = f.begin(ctx, f.backend, cmp.Or(name, "a host without a name"), r.own)
	return r
}

// End withdraws the announcement, if there is one.
func (r race) End() {
	if r.founding != nil {
		r.founding.End()
	}
}

// decide returns an error if another host creates a cluster at this moment: one that has decided
// already, or has a smaller number.
func (f *Init) decide(r race) error {
	if r.founding == nil {
		return nil
	}
	for _, x := range r.Rivals() {
		if !f.Another && (x.Founds || x.Init < r.own) {
			return fmt.Errorf("`relevo init` is running on %s, too: when it has finished there, %s; %s", sanitize.Printable(x.Name), joinInstead(x.Name), useAnother)
		}
	}
	r.Decided()
	return nil
}

const useAnother = "to create a second cluster on this network, use --another"

// joinInstead returns the advice to join the cluster of a host.
func joinInstead(node string) string {
	return fmt.Sprintf("run `sudo relevo token create` on %s, and `sudo relevo join TOKEN` here", sanitize.Printable(node))
}

// lookAround searches for clusters on this network, and asks before a second one is created: most
// often that would be a mistake.
func (f *Init) lookAround(ctx context.Context, p *target) error {
	f.near = f.findClusters(ctx, p.settings())
	name := cmp.Or(f.Cluster, p.settings().Cluster)
	if len(f.near) == 0 {
		return nil
	}
	for _, n := range f.near {
		f.Say("The cluster %s (%.8s…) is on this network already, with %s.", sanitize.Printable(n.Cluster), sanitize.Printable(n.ClusterID), sanitize.Printable(strings.Join(n.Nodes, ", ")))
	}
	if !f.Another {
		advice := joinInstead(f.near[0].Nodes[0])
		toJoin := fmt.Sprintf("to join %s, %s", sanitize.Printable(f.near[0].Cluster), advice)
		if f.In == nil {
			return fmt.Errorf("%s; %s", toJoin, useAnother)
		}
		f.Say("  You probably want to join it: %s.", advice)
		if second, err := f.askYes("Create a second cluster on this network", "no"); err != nil || !second {
			return cmp.Or(err, errors.New(toJoin))
		}
	}
	if name != "" {
		return f.checkName(name)
	}
	return nil
}

// findClusters returns the clusters that mDNS shows, and those of the hosts under `join:` of c.
func (f *Init) findClusters(ctx context.Context, c *config.Config) (near []api.Neighbour) {
	ctx, cancel := context.WithTimeout(ctx, LookFor)
	defer cancel()
	var members []peer.Membership
	var wg sync.WaitGroup
	if f.memberAt != nil {
		members = make([]peer.Membership, len(c.Join))
		for i, addr := range listedPeers(c) {
			// Before the first init no agent runs there, so an error is no obstacle.
			wg.Go(func() { members[i], _ = f.memberAt(ctx, addr) })
		}
	}
	if f.backend != "" {
		near = f.Neighbours(ctx, f.backend)
	}
	wg.Wait()
	for _, m := range members {
		switch i := slices.IndexFunc(near, func(n api.Neighbour) bool { return n.ClusterID == m.ClusterID }); {
		case m.Node == "":
		case i < 0:
			near = append(near, api.Neighbour{Cluster: m.Cluster, ClusterID: m.ClusterID, Nodes: []string{m.Node}})
		case !slices.Contains(near[i].Nodes, m.Node):
			near[i].Nodes = append(near[i].Nodes, m.Node)
		}
	}
	return near
}

// looking searches for clusters in the background. found ends the search and returns them.
func (f *Init) looking(ctx context.Context) (found func() []api.Neighbour) {
	if f.backend == "" {
		return func() []api.Neighbour { return nil }
	}
	ctx, cancel := context.WithCancel(ctx)
	out := make(chan []api.Neighbour, 1)
	go func() { out <- f.Neighbours(ctx, f.backend) }() // found waits for the result
	return sync.OnceValue(func() []api.Neighbour {
		cancel()
		return <-out
	})
}

// checkNewNeighbours returns an error if a cluster has appeared since lookAround, while the user
// answered questions.
func (f *Init) checkNewNeighbours(now []api.Neighbour) error {
	if f.Another || len(f.near) > 0 || len(now) == 0 {
		return nil
	}
	return fmt.Errorf("the cluster %s was created a moment ago, with %s: to join it, %s; %s",
		sanitize.Printable(now[0].Cluster), sanitize.Printable(strings.Join(now[0].Nodes, ", ")), joinInstead(now[0].Nodes[0]), useAnother)
}

// checkName refuses names that are not valid, and those of other clusters on this network.
func (f *Init) checkName(name string) error {
	for _, n := range f.near {
		if n.Cluster == name {
			return fmt.Errorf("a cluster called %s is on this network already: choose another name with --cluster", name)
		}
	}
	return peer.ValidCluster(name)
}

// freeName returns name, with a number if another cluster on this network has it.
func (f *Init) freeName(name string) string {
	for i, try := 2, name; ; i++ {
		if f.checkName(try) == nil {
			return try
		}
		try = fmt.Sprintf("%s%d", name, i)
	}
}
