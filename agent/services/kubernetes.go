package services

import (
	"context"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/services/kubesvc"
)

// One agent alone offers the Services of Kubernetes: the master's, or the arbiter's where no agent runs a
// control plane. When this duty moves, the former agent goes on offering what it knew until the next one
// does, for a while: so no service disappears in between. Two agents that offer at the same time do not
// collide, since their entries are equal.

// Source follows the Services of Kubernetes.
type Source interface {
	Run(ctx context.Context) error
	Changes() <-chan struct{}
	View() (v kubesvc.View, synced bool) // synced = it has seen all of them once
	Trouble() string                     // why the view is not the newest; "" = it is
}

// Lingering limits how long an agent offers the Services after it lost the duty, if no other agent does.
// A standby becomes the master in less time.
const Lingering = time.Minute

// kubeServices holds the state of followKubernetes, and is used by that goroutine alone.
type kubeServices struct {
	a        *Announcer
	cfg      config.Kubernetes // with which source was opened
	source   Source            // nil = this agent does not follow Kubernetes
	stop     func()            // ends source
	entries  []catalog.Entry   // in the catalog now
	problems []catalog.Problem
	stale    bool          // the source has news
	place    kubesvc.Place // for which the entries were made
	lostDuty time.Time     // zero = this agent has the duty, or offers nothing
}

// followKubernetes keeps the Services of Kubernetes in the catalog while this agent has the duty, until ctx
// ends.
func (a *Announcer) followKubernetes(ctx context.Context) error {
	k := &kubeServices{a: a}
	defer k.end()
	t := time.NewTicker(2 * time.Second)
	defer t.Stop()
	for {
		changed := a.cluster.Changed()
		k.turn(ctx)
		if k.source == nil && len(k.entries)+len(k.problems) == 0 { // nothing is left to end or to withdraw
			a.cluster.Live.Await(ctx, func(c *config.Config) bool {
				_, _, known := c.KubernetesAPI()
				return known && c.Kubernetes.Services != config.ServicesOff
			})
		}
		var news <-chan struct{}
		if k.source != nil {
			news = k.source.Changes()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-news:
			k.stale = true
		case <-changed:
		case <-a.dutyChanged:
		case <-t.C:
		}
	}
}

// turn compares the duty and the configuration with what runs, and starts or ends the source.
func (k *kubeServices) turn(ctx context.Context) {
	cfg := k.a.cluster.Live.Load().Kubernetes
	if k.source != nil && !reflect.DeepEqual(cfg, k.cfg) {
		k.end()
	}
	api, mine := k.a.KubernetesDuty()
	if !mine {
		k.a.Catalog.SetComplete(false)
	}
	switch {
	case cfg.Services == config.ServicesOff:
		k.end()
		k.set(nil, nil)
		k.a.Catalog.SetComplete(mine)
	case !mine:
		k.end()
		k.linger()
	default:
		k.lostDuty = time.Time{}
		if k.source == nil && !k.begin(ctx, cfg, api) {
			return
		}
		k.show()
	}
}

// KubernetesDuty reports whether this agent has the duty to offer the Services, and where the API is.
func (a *Announcer) KubernetesDuty() (api config.KubernetesAPI, mine bool) {
	api, local, ok := a.cluster.Live.Load().KubernetesAPI()
	switch {
	case !ok:
		return api, false
	case local || a.cluster.Quorum.State().Holder != "":
		return api, a.host != nil && a.cluster.Phase() == lease.Master
	}
	return api, a.cluster.Quorum.IsLeader()
}

// begin opens the source, and reports whether it runs.
func (k *kubeServices) begin(ctx context.Context, cfg config.Kubernetes, api config.KubernetesAPI) bool {
	if k.a.openServices == nil && k.a.cluster.Simulated {
		return false
	}
	open := k.a.openServices
	if open == nil {
		open = k.a.followServices
	}
	source, end, err := open(cfg, api)
	if err != nil {
		k.set(k.entries, []catalog.Problem{apiProblem(err.Error())})
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		source.Run(ctx)
	}()
	k.cfg, k.source, k.stale = cfg, source, true
	k.stop = func() { cancel(); <-done; end() }
	return true
}

// followServices opens the real source.
func (a *Announcer) followServices(cfg config.Kubernetes, api config.KubernetesAPI) (Source, func(), error) {
	c, err := kube.Open(api)
	if err != nil {
		return nil, nil, err
	}
	return kubesvc.NewWatcher(c, serviceSettings(cfg), cfg.Selector, a.log), c.Close, nil
}

func serviceSettings(cfg config.Kubernetes) kubesvc.Settings {
	return kubesvc.Settings{Mode: kubesvc.Mode(cfg.Services), Namespaces: cfg.Namespaces}
}

// end ends the source. The entries stay in the catalog.
func (k *kubeServices) end() {
	if k.source != nil {
		k.stop()
		k.source, k.stop = nil, nil
	}
}

// show puts what the source has seen into the catalog. Until the source has seen all Services once, the
// entries of before stay.
func (k *kubeServices) show() {
	place := k.a.kubernetesPlace()
	if !k.stale && reflect.DeepEqual(place, k.place) {
		return
	}
	k.stale, k.place = false, place
	view, synced := k.source.View()
	entries, problems := k.entries, []catalog.Problem(nil)
	if synced {
		offers, wrong := kubesvc.Translate(view, serviceSettings(k.cfg), place)
		entries = make([]catalog.Entry, 0, len(offers))
		for _, o := range offers {
			entries = append(entries, entryOf(o))
		}
		for _, w := range wrong {
			problems = append(problems, catalog.Problem{Text: w})
		}
	}
	if t := k.source.Trouble(); t != "" {
		problems = append(problems, apiProblem(t))
	}
	k.set(entries, problems)
	if synced {
		k.a.Catalog.SetComplete(true)
	}
}

func entryOf(o kubesvc.Offer) catalog.Entry {
	e := catalog.Entry{ID: o.ID, Name: o.Name, Type: o.Type, Description: o.Description, Host: o.Host, Addrs: o.Addrs, Port: o.Port,
		TXT: o.TXT, Public: o.Public, Marked: o.Marked, Withheld: o.Withheld, Names: o.Names, ByName: o.ByName, Barred: o.Barred, Why: o.Why}
	switch {
	case o.Idle:
		e.Health = catalog.Failing
	case o.Barred:
		e.Health = catalog.Refused
	case o.ByName: // nothing is known of a route's endpoints
		e.Health = catalog.Unchecked
	default:
		e.Health = catalog.OK
	}
	return e
}

// linger keeps the entries for a while after this agent lost the duty, see Lingering.
func (k *kubeServices) linger() {
	if len(k.entries)+len(k.problems) == 0 {
		return
	}
	if k.lostDuty.IsZero() {
		k.lostDuty = time.Now()
	}
	// An entry without an address is at that of its owner: the next agent's would be at another one,
	// under the same name.
	var stays []catalog.Entry
	for _, e := range k.entries {
		if len(e.Addrs) > 0 {
			stays = append(stays, e)
		}
	}
	if time.Since(k.lostDuty) > Lingering || k.a.othersOffer() {
		stays, k.lostDuty = nil, time.Time{}
	}
	k.set(stays, nil)
}

// othersOffer reports whether another member offers Services of Kubernetes.
func (a *Announcer) othersOffer() bool {
	for _, e := range a.Catalog.All() {
		if e.Origin == catalog.Kubernetes && e.Owner != a.node {
			return true
		}
	}
	return false
}

// set replaces what the catalog has of Kubernetes.
func (k *kubeServices) set(entries []catalog.Entry, problems []catalog.Problem) {
	k.entries, k.problems = entries, problems
	k.a.Catalog.Set(catalog.Kubernetes, entries, problems)
}

// kubernetesPlace tells the translation which Node this host is, and which Nodes are down.
func (a *Announcer) kubernetesPlace() kubesvc.Place {
	p := kubesvc.Place{Node: a.cluster.KubernetesNode(), Addr: *a.cluster.Addr.Load(), Down: map[netip.Addr]bool{}}
	if vip := a.cluster.VIP(); vip.IsValid() {
		p.VIP, p.VIPHost = vip, a.cluster.Identity.Cluster()+"-kubernetes"
	}
	for _, m := range a.cluster.Pool.Members() {
		if addr, err := netip.ParseAddr(m.Addr); err == nil && m.Status != gossip.Alive {
			p.Down[addr] = true
		}
		if m.Status != gossip.Left {
			p.Members = append(p.Members, m.Node)
		}
	}
	slices.Sort(p.Members)
	return p
}

func apiProblem(why string) catalog.Problem {
	return catalog.Problem{Text: "Services of Kubernetes: " + why, API: true}
}
