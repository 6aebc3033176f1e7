// Package community links the catalog of services with Cloudy's ring.
//
// Cloudy's ring is the community's own list of services. Marked entries of the catalog are published there,
// and the community's services come into the catalog. Several members may take part: each publishes its own
// entries, and the first by name also those of the members that take no part.
package community

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"relevo.dev/relevo/agent/addons/cloudy"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/util/wait"
)

// maxForeign limits the services of the community in this host's catalog.
const maxForeign = 500

// ringStreams and ringStreamsPerIP limit the streams that the ring's port takes at once, in all and from one
// address: each can make memberlist allocate some 100 MB. Members open one a minute, for some milliseconds.
const ringStreams, ringStreamsPerIP = 4, 2

// cloudyRetry is the time between two looks at this host's address in the ring.
const cloudyRetry = 10 * time.Second

// Link is the component that takes part in the ring.
type Link struct {
	cluster        *cluster.Directory
	node           string
	log            *slog.Logger
	catalog        *catalog.Catalog
	catalogChanged chan struct{} // holds one wake-up
	gossipOn       func(ip string, port int) (memberlist.NodeAwareTransport, error)
}

// New makes a Link. gossipOn opens the ring's transport; nil = on the real network.
func New(c *cluster.Directory, s *services.Announcer, gossipOn func(ip string, port int) (memberlist.NodeAwareTransport, error)) *Link {
	l := &Link{cluster: c, node: c.Config.Node, log: c.Log, catalog: s.Catalog, catalogChanged: make(chan struct{}, 1), gossipOn: gossipOn}
	s.Watch(l.catalogChanged)
	return l
}

// Run takes part in the ring until ctx ends, and begins anew when this host's address changes.
func (l *Link) Run(ctx context.Context) error {
	if !l.cluster.Config.Cloudy.Bridge {
		return nil
	}
	for ctx.Err() == nil {
		addr, err := l.cloudyAddress()
		if err == nil {
			err = l.runBridge(ctx, addr)
		}
		l.cluster.SetTag(cluster.TagCloudy, "")
		if err != nil {
			l.catalog.Set(catalog.Cloudy, nil, []catalog.Problem{{Text: "Cloudy's ring: " + err.Error()}})
		}
		wait.For(ctx, cloudyRetry)
	}
	return nil
}

// cloudyAddress returns the address at which the community reaches this host.
func (l *Link) cloudyAddress() (netip.Addr, error) {
	c := l.cluster.Config.Cloudy
	switch {
	case c.Advertise.IsValid():
		return c.Advertise, nil
	case c.Interface != "":
		_, addr, err := cloudy.HostAddress(c.Interface)
		return addr, err
	}
	return *l.cluster.Addr.Load(), nil
}

func (l *Link) runBridge(ctx context.Context, addr netip.Addr) error {
	c := l.cluster.Config.Cloudy
	at := netip.AddrPortFrom(addr, uint16(c.Port))
	bind := "0.0.0.0"
	if l.gossipOn != nil {
		bind = addr.String()
	}
	settings := cloudy.ReadSettings("", func(string) string { return "" })
	b, err := cloudy.NewBridge(cloudy.BridgeConfig{
		Node: cloudy.NodeName(l.node, at), BindAddr: bind, Port: c.Port, AdvertiseAddr: addr.String(), Join: c.Join,
		Here: cloudy.Here{Node: l.node, Cloud: settings.Cloud, MicroCloud: cmp.Or(c.MicroCloud, l.cluster.Identity.Cluster()), Addr: addr},
		Ours: l.isOwnAgent, Transport: l.gossipOn, Log: l.log,
		Bound: func(t memberlist.NodeAwareTransport) memberlist.NodeAwareTransport {
			return gossip.Bound(t, ringStreams, ringStreamsPerIP)
		},
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	defer func() { cancel(); <-done }()
	go func() { defer close(done); b.Run(ctx) }()
	l.cluster.SetTag(cluster.TagCloudy, at.String())
	members := l.cluster.Pool.Watch()
	defer l.cluster.Pool.Unwatch(members)
	t := time.NewTicker(cloudyRetry)
	defer t.Stop()
	for {
		left := b.Publish(l.published())
		l.catalog.Set(catalog.Cloudy, l.fromCommunity(b.Entries()), bridgeProblems(b.Status(), left))
		select {
		case <-ctx.Done():
			return nil
		case <-b.Changes():
		case <-l.catalogChanged:
		case <-members:
		case <-t.C:
			if now, err := l.cloudyAddress(); err != nil || now != addr {
				l.log.Warn("leaving Cloudy's ring: this host has another address there now", "was", addr.String(), "now", now.String(), "err", err)
				return err
			}
		}
	}
}

// isOwnAgent reports whether a member of the ring is an agent of this cluster, whose services are in the
// catalog anyway.
func (l *Link) isOwnAgent(ring string) bool {
	if !strings.HasPrefix(ring, "relevo-") {
		return false
	}
	return slices.ContainsFunc(l.cluster.Pool.Members(), func(m gossip.Member) bool {
		at, err := netip.ParseAddrPort(m.Tags[cluster.TagCloudy])
		return err == nil && cloudy.NodeName(m.Node, at) == ring
	})
}

// published returns what this host publishes in the ring.
func (l *Link) published() []cloudy.Entry {
	speaker, bridges, addrs := l.node, map[string]bool{l.node: true}, map[string]netip.Addr{}
	for _, m := range l.cluster.Pool.Members() {
		addrs[m.Node], _ = netip.ParseAddr(m.Addr)
		if m.Status == gossip.Alive && m.Tags[cluster.TagCloudy] != "" && m.Node != l.node {
			bridges[m.Node] = true
			speaker = min(speaker, m.Node)
		}
	}
	var out []cloudy.Entry
	for _, e := range l.catalog.All() {
		if e.Owner != l.node && (speaker != l.node || bridges[e.Owner]) || !mayPublish(e, l.cluster.Config.Cloudy.Publish) {
			continue
		}
		c := cloudy.Entry{Name: e.Shown(), Type: e.Type, Description: cmp.Or(e.Description, e.Shown()), Node: e.Owner, Addrs: e.Addrs, Port: e.Port, TXT: e.TXT, Origin: string(e.Origin), Since: e.Since}
		if at := addrs[e.Owner]; len(c.Addrs) == 0 && e.Owner != l.node && at.IsValid() {
			c.Addrs = []netip.Addr{at}
		}
		out = append(out, c)
	}
	return out
}

// mayPublish reports whether the community may see a service, and can reach it.
func mayPublish(e catalog.Entry, p config.Publish) bool {
	switch {
	case e.Health != catalog.OK && e.Health != catalog.Unchecked, e.Origin != catalog.File && e.Origin != catalog.Kubernetes:
		return false
	case e.ByName: // The ring links to addresses, where an ingress controller shows nothing.
		return false
	case p == config.PublishAll:
		return true
	}
	return p == config.PublishMarked && e.Public
}

// fromCommunity makes catalog entries of what others publish in the ring. It leaves out members of this
// cluster, which may be seen in the ring before gossip tells that they are members.
func (l *Link) fromCommunity(list []cloudy.Entry) []catalog.Entry {
	list = slices.DeleteFunc(list, func(e cloudy.Entry) bool { return l.isOwnAgent(e.Node) })
	var out []catalog.Entry
	used := map[string]int{}
	for _, e := range list[:min(len(list), maxForeign)] {
		id := e.Node + ":" + e.Type + ":" + e.Name + ":" + strconv.Itoa(e.Port)
		if used[id]++; used[id] > 1 {
			id += ":" + strconv.Itoa(used[id])
		}
		out = append(out, catalog.Entry{ID: id, Name: e.Name, Type: e.Type, Description: e.Description, Node: e.Node, Host: e.Host, MicroCloud: e.MicroCloud, Addrs: e.Addrs, Port: e.Port, TXT: e.TXT, Since: e.Since})
	}
	return out
}

// bridgeProblems tells what is wrong with the ring, and which services were left out of it.
func bridgeProblems(s cloudy.BridgeStatus, left []cloudy.Left) (out []catalog.Problem) {
	if s.Err != nil {
		out = append(out, catalog.Problem{Text: s.Err.Error()})
	}
	byWhy := map[string][]string{}
	for _, l := range left {
		byWhy[l.Why] = append(byWhy[l.Why], l.Entry.Name)
	}
	for _, why := range slices.Sorted(maps.Keys(byWhy)) {
		names := byWhy[why]
		slices.Sort(names)
		text := strings.Join(names[:min(len(names), 5)], ", ")
		if len(names) > 5 {
			text += fmt.Sprintf(" and %d more", len(names)-5)
		}
		out = append(out, catalog.Problem{Text: "not in Cloudy's ring: " + text + ": " + why})
	}
	if s.Entries > maxForeign {
		out = append(out, catalog.Problem{Text: fmt.Sprintf("Cloudy's ring has %d services, %d are listed", s.Entries, maxForeign)})
	}
	return out
}
