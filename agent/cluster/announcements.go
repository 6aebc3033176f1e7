package cluster

import (
	"context"
	"net/netip"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/avahi"
)

// Announcements announces services on the network, and finds those of others. An [avahi.Announcements] does it by
// DNS-SD.
type Announcements interface {
	Run(ctx context.Context) error
	Publish(want map[string]avahi.Service)
	PublishHosts(want map[string]netip.Addr)
	TakenHosts() map[string]bool
	HandOver(key string)
	Published() []avahi.Published
	Browse(types ...string) (stop func())
	Found() []avahi.Entry
	Changes() <-chan struct{}
	Backend() string
}

// Service types that agents announce and look for.
const (
	AgentType      = "_relevo._tcp"
	KubernetesType = "_kubernetes._tcp"
)

// TXT keys of AgentType.
const (
	TextCluster = "cluster" // ID of the cluster
	TextName    = "name"    // its name
	TextGossip  = "gossip"  // the agent's port for gossip
	TextVIP     = "vip"     // the cluster's virtual IP
)

// IsOurAgent reports whether an mDNS entry announces an agent of this cluster.
func (d *Directory) IsOurAgent(e avahi.Entry) bool {
	return e.Type == AgentType && e.Value(TextCluster) == d.Identity.ClusterID()
}

// IsLiveAgent reports whether an mDNS entry announces a member that gossip shows as alive at the same address.
func (d *Directory) IsLiveAgent(e avahi.Entry) bool {
	if !d.IsOurAgent(e) {
		return false
	}
	m, _ := d.Member(e.Name)
	return m.Status == gossip.Alive && m.Addr == e.Addr.String()
}
