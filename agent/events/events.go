// Package events tells others when this host or a member changes: hooks, which are programs of the
// user, and the Node object of this host in Kubernetes.
//
// Health reports and lists of members come in. The package remembers what it told last, and passes on
// only what is new. It writes that note, and the conditions of the Node object.
package events

import (
	"log/slog"
	"sync/atomic"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/wired"
	"relevo.dev/relevo/health"
)

// Notifier tells hooks and Kubernetes about changes. See [Config] for its functions.
type Notifier struct {
	cluster        *cluster.Directory
	node           string
	log            *slog.Logger
	hooks          *hooks.Runner
	hooksNote      string
	monitor        *health.Monitor
	simulated      bool
	timeline       *timeline.Log
	kubernetesNode func() string
	phase          func() lease.Phase
	wake           func()

	// nodeErr is why conditions are not written to Kubernetes; nil or "" = they are.
	nodeErr atomic.Pointer[string]

	// What the hooks were told last. Each field belongs to one method, which has one caller.
	toldMembers map[string]memberState // MembersChanged
	toldOwn     *toldConditions        // HealthChanged
}

// Config holds what a [Notifier] needs.
type Config struct {
	Cluster   *cluster.Directory
	Hooks     *hooks.Runner `wired:"optional"` // nil = no hook may run
	HooksNote string        // path of the file that the constant of this name describes
	Monitor   *health.Monitor
	Simulated bool // the host is a test's: it has no Node object
	Timeline  *timeline.Log

	KubernetesNode func() string // the name of this host in Kubernetes
	Phase          func() lease.Phase
	Wake           func() // gossips the new state of this host at once
}

// New makes a Notifier.
func New(c Config) *Notifier {
	wired.Check(c)
	return &Notifier{
		cluster:        c.Cluster,
		node:           c.Cluster.Config.Node,
		log:            c.Cluster.Log,
		hooks:          c.Hooks,
		hooksNote:      c.HooksNote,
		monitor:        c.Monitor,
		simulated:      c.Simulated,
		timeline:       c.Timeline,
		kubernetesNode: c.KubernetesNode,
		phase:          c.Phase,
		wake:           c.Wake,
	}
}
