package services

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi"
)

// metricsType is the service type of the agent's metrics.
const metricsType = "_prometheus-http._tcp"

// announceServices announces this host's part of the catalog, and notes there what became of it, until
// ctx ends.
func (a *Announcer) announceServices(ctx context.Context) error {
	members := a.cluster.Pool.Watch()
	t := time.NewTicker(2 * time.Second)
	defer t.Stop()
	names := a.newNameKeeper()
	var last circumstances
	for stale := true; ; {
		publish := a.cluster.Live.Load().Domains.Publish
		a.Catalog.Publish(publish == config.PublishMarked, publish == config.PublishAll)
		a.Catalog.Set(catalog.Agent, a.ownServices(), slices.Concat(*a.balancerProblems.Load(), names.problems))
		if now := a.circumstances(); stale || now != last {
			a.announce(names)
			last, stale = now, false
		}
		a.cluster.SetTag(cluster.TagCatalog, a.Catalog.Tag())
		select {
		case <-ctx.Done():
			return nil
		case <-members:
			a.Catalog.Wake()
		case <-a.cluster.Announcements.Changes():
			stale = true
		case <-a.Catalog.Changes():
			stale = true
			for _, w := range a.watchers {
				wait.Wake(w)
			}
		case <-a.phaseChanged:
		case <-t.C:
		}
	}
}

// circumstances has what the announcements depend on, beside the catalog. While neither changes, the work for each
// service is not repeated.
type circumstances struct {
	addr   netip.Addr
	master string
	mode   config.ServiceMode
}

func (a *Announcer) circumstances() circumstances {
	return circumstances{*a.cluster.Addr.Load(), a.cluster.Quorum.State().Holder, a.cluster.Live.Load().Kubernetes.Services}
}

// ownServices returns what the agent itself offers: the agent, the Kubernetes API while this host is the
// master, and the metrics.
func (a *Announcer) ownServices() []catalog.Entry {
	agent := catalog.Entry{
		ID: "agent", Name: a.node, Type: cluster.AgentType, Description: "relevo agent of " + a.node, Port: a.cluster.Config.Peer.Port, Health: catalog.OK,
		TXT: []string{cluster.TextCluster + "=" + a.cluster.Identity.ClusterID(), cluster.TextName + "=" + a.cluster.Identity.Cluster(), cluster.TextGossip + "=" + strconv.Itoa(a.cluster.Config.Gossip.Port), "role=" + string(a.cluster.Role()), "version=" + a.cluster.Version},
	}
	if ip := a.cluster.VIP(); ip.IsValid() {
		agent.TXT = append(agent.TXT, cluster.TextVIP+"="+ip.String())
	}
	if ca := a.cluster.Identity.IssuedBy(); ca != a.cluster.Identity.ClusterID() { // the CA was changed: tokens name the new one
		agent.TXT = append(agent.TXT, "ca="+ca)
	}
	out := []catalog.Entry{agent}
	if c := a.cluster.Config.Candidate; c != nil && a.cluster.Phase() == lease.Master {
		k := catalog.Entry{
			ID: "kubernetes", Name: a.cluster.Identity.Cluster(), Type: cluster.KubernetesType, Description: "Kubernetes API of " + a.cluster.Identity.Cluster(), Health: catalog.OK,
			TXT: []string{"cluster=" + a.cluster.Identity.ClusterID(), "node=" + a.node, "term=" + strconv.FormatUint(a.cluster.Term.Load(), 10)},
		}
		if c.VIP != nil {
			k.Host, k.Addrs, k.Port = a.cluster.Identity.Cluster()+"-kubernetes", []netip.Addr{c.VIP.Address.Addr()}, c.VIP.Port
		} else {
			k.Port = config.PortOf(c.ControlPlane.API.URL)
		}
		out = append(out, k)
	}
	if at, err := netip.ParseAddrPort(a.cluster.Config.HTTP.Listen); err == nil && !at.Addr().IsLoopback() {
		m := catalog.Entry{ID: "metrics", Name: a.node, Type: metricsType, Description: "metrics of " + a.node, Port: int(at.Port()), Health: catalog.OK, TXT: []string{"path=/metrics"}}
		if !at.Addr().IsUnspecified() {
			m.Addrs = []netip.Addr{at.Addr().Unmap()}
		}
		if err := a.cluster.API.TCPErr(); err != nil {
			m.Health, m.Why = catalog.Failing, err.Error()
		}
		out = append(out, m)
	}
	return out
}

// announce publishes what this host has to announce now, and notes in the catalog under which name
// each service is announced, or why it is not.
func (a *Announcer) announce(names *nameKeeper) {
	own := slices.DeleteFunc(a.Catalog.Own(), func(e catalog.Entry) bool { return !e.Announced() })
	hosts := names.wanted(own)
	a.cluster.Announcements.PublishHosts(hosts)
	takenHosts := a.cluster.Announcements.TakenHosts()
	services, taken := map[string]avahi.Service{}, map[string][]string{}
	for _, e := range own {
		e.Taken = slices.DeleteFunc(a.labelsOf(e), func(label string) bool { return !takenHosts[label] && hosts[label] == a.addressOf(e) })
		if taken[e.Key()] = e.Taken; !e.ByName || len(e.Taken) == 0 {
			services[e.Key()] = a.announcement(e)
		}
	}
	a.handOver(services)
	a.cluster.Announcements.Publish(services)
	standing := map[string]catalog.Standing{}
	for _, p := range a.cluster.Announcements.Published() {
		if p.State != avahi.Waiting {
			standing[p.Key] = catalog.Standing{As: p.ActualName, Refused: p.State == avahi.Refused, Why: p.Reason}
		}
	}
	names.problems = nil
	for _, e := range own {
		if labels := taken[e.Key()]; len(labels) > 0 {
			s := standing[e.Key()]
			s.Taken, s.Refused, s.Why = labels, s.Refused || e.ByName, "another device has the name "+strings.Join(labels, ".local, ")+".local"
			if !takenHosts[labels[0]] {
				s.Why = "another service has the name " + labels[0] + ".local"
			}
			standing[e.Key()] = s
			names.noteTaken(e, labels)
		}
	}
	a.Catalog.Note(standing)
}

// handOver names the services that this host is about to withdraw and that another member offers: the Services of
// Kubernetes after a switchover. What the agent with the duty withdraws was deleted, whoever still offers it: a
// dead master does until gossip has given it up.
func (a *Announcer) handOver(staying map[string]avahi.Service) {
	leaving := slices.DeleteFunc(a.cluster.Announcements.Published(), func(p avahi.Published) bool { _, stays := staying[p.Key]; return stays })
	if len(leaving) == 0 {
		return
	}
	if _, mine := a.KubernetesDuty(); mine {
		return
	}
	others := map[string]avahi.Service{}
	for _, e := range a.Catalog.All() {
		if e.Owner != a.node && e.Origin == catalog.Kubernetes && e.Announced() {
			others[e.Key()] = a.announcement(e)
		}
	}
	for _, p := range leaving {
		if o := others[p.Key]; o.Name == p.ActualName && o.Type == p.Type {
			a.cluster.Announcements.HandOver(p.Key)
		}
	}
}

// announcement makes a service of DNS-SD of an entry. One at another address than this host's gets a host
// name of its own, which is made from the address if all of its names are taken.
func (a *Announcer) announcement(e catalog.Entry) avahi.Service {
	s := avahi.Service{Name: e.Name, Type: e.Type, Subtypes: e.Subtypes, Port: e.Port, TXT: e.Texts(), Host: e.ShownHost()}
	if len(e.Addrs) > 0 && e.Addrs[0] != *a.cluster.Addr.Load() {
		s.Addr = e.Addrs[0]
		s.Host = cmp.Or(s.Host, "relevo-"+strings.NewReplacer(".", "-", ":", "-").Replace(s.Addr.String()))
	}
	return s
}
