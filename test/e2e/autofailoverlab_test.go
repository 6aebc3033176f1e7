//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/hosts"
)

const (
	shortTTL = 4 * time.Second
	wikiPort = 8080

	// hangScript stops the agent where it is. Without its watchdog, systemd runs nothing in its place.
	hangScript   = "systemctl service-watchdogs no; systemctl kill --kill-whom=main --signal=STOP relevo"
	unhangScript = "systemctl kill --kill-whom=main --signal=CONT relevo || true; systemctl service-watchdogs yes"

	movedText = "has moved from"
)

// volumeLease returns the length of a volume's lease for a lease_ttl.
func volumeLease(ttl time.Duration) time.Duration { return lease.Timings{TTL: ttl}.Volume().TTL }

// slowBoards returns four slow hosts with room for k3s and a database.
func slowBoards() hosts.Options {
	board := hosts.Profile{Cores: 0.8, MemoryMB: 1800}
	return hosts.Options{CardMB: 12000, Slow: map[string]hosts.Profile{"n1": board, "n2": board, "n3": board, "n4": board}}
}

// autoLab is a cluster with one protected namespace, which fails over by itself.
type autoLab struct {
	*bareCluster
	lease   time.Duration      // of the volumes
	pods    *hosts.PodObserver // of the wiki
	audited bool               // each part ends with an audit, which needs a written page and this release on all hosts
}

// newAutoWiki has the wiki on n2, not yet protected. Among slow hosts n4 is a worker.
func newAutoWiki(t *testing.T, o hosts.Options, ttl time.Duration) *autoLab {
	return newAutoWikiOf(t, debFile(t, version), o, ttl)
}

// newAutoWikiOf is newAutoWiki with any package.
func newAutoWikiOf(t *testing.T, deb string, o hosts.Options, ttl time.Duration) *autoLab {
	o.Apps = true
	l := &autoLab{bareCluster: newBareClusterOf(t, deb, o), lease: volumeLease(ttl)}
	l.settings = fmt.Sprintf("lease_ttl: %v\nmax_failovers: 100", ttl)
	l.n4Works = len(o.Slow) > 0
	l.deployWithProvisioner(t)
	l.endRehearsals(t)
	l.createWiki(t, l.nodes[1], hosts.RealK3s() != "")
	l.pods = l.lab.ObservePods(wikiPort)
	t.Cleanup(l.pods.Stop)
	l.waitWiki(t, "")
	l.explainFailure(t)
	return l
}

// endRehearsals spares the processors an API server for each standby.
func (c *bareCluster) endRehearsals(t *testing.T) {
	const off = `sed -i '/^candidate:/a\  rehearsal: {every: off}' /etc/relevo/relevo.yaml; systemctl `
	c.nodes[0].must(t, off+"reload relevo")
	for _, standby := range c.nodes[1:3] {
		standby.must(t, off+"restart relevo") // which ends the one that has begun
	}
}

// explainFailure logs what the hosts say and drop, if t fails.
func (l *autoLab) explainFailure(t *testing.T) {
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		if l.pods != nil {
			t.Log(l.pods.Take())
		}
		for _, n := range l.nodes {
			ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second) // that of t has ended
			out, err := n.Script(ctx, `exec 2>&1; set +e; nft list table inet relevo_volumes; ls /var/lib/relevo-apps/*
timeout 10 relevo status; timeout 10 relevo volume -o json | tr -s ' \n' ' '; true`)
			cancel()
			t.Logf("--- %s has the pods %v, frozen: %v (%v)\n%s", n.Name, n.PodAddresses(), n.HasFrozenPod(), err, out)
		}
	})
}

// protected asks an agent for the one protected namespace.
func (n *node) protected(ctx context.Context) (api.App, error) {
	client, err := n.agent()
	if err != nil {
		return api.App{}, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	v, err := client.Volumes(ctx)
	if err != nil || len(v.Namespaces) != 1 {
		return api.App{}, errors.Join(err, fmt.Errorf("%s knows of %d protected namespaces", n.Name, len(v.Namespaces)))
	}
	return v.Namespaces[0], nil
}

// waitProtected waits until an agent finds the namespace in some state.
func (n *node) waitProtected(t *testing.T, what string, is func(api.App) bool) (a api.App) {
	t.Helper()
	ok(t, hosts.Until(within(t, 6*time.Minute), what, func(ctx context.Context) (err error) {
		if a, err = n.protected(ctx); err == nil && !is(a) {
			text, _ := json.Marshal(a)
			err = fmt.Errorf("%s says %s", n.Name, text)
		}
		return err
	}))
	return a
}

// autoRoles has the hosts by what they do. One can have several roles, but voter has no other if that is possible.
type autoRoles struct{ host, second, master, voter *node }

func (r autoRoles) String() string {
	return fmt.Sprintf("host %s, second %s, master %s, voter %s", r.host.Name, r.second.Name, r.master.Name, r.voter.Name)
}

// waitArmed waits until both the master and the namespace could fail over.
func (l *autoLab) waitArmed(t *testing.T) (r autoRoles) {
	t.Helper()
	s := l.waitMasterOnAll(5*time.Minute, "", 0, true)
	r.master = l.node(s.Master.Node)
	a := r.master.waitProtected(t, "the automatic failover to be ready", func(a api.App) bool {
		return a.State == api.AppRunning && a.Work == nil && a.AutoFailover != nil && a.AutoFailover.Ready && a.CopyBoard != "" && a.CopyBoard != a.Board
	})
	r.host, r.second = l.node(a.Board), l.node(a.CopyBoard)
	var all api.Members
	ok(t, hosts.Until(within(t, time.Minute), "the members", func(ctx context.Context) error { return r.master.ask(ctx, &all, "members") }))
	for _, m := range all.Members {
		if n := l.node(m.Node); m.Voter && n != r.host && n != r.master && (r.voter == nil || r.voter == r.second) {
			r.voter = n
		}
	}
	if r.voter == nil {
		t.Fatalf("there are too few voters: %+v", all.Members)
	}
	return r
}

// makeMaster switches over to a host, unless it is the master.
func (l *autoLab) makeMaster(t *testing.T, n *node) {
	t.Helper()
	if l.currentMaster() != n {
		n.switchOver(t, n.Name)
		l.waitReady(5*time.Minute, n.Name, 0)
	}
}

// candidateBeside returns a candidate that is none of two hosts.
func (l *autoLab) candidateBeside(a, b *node) *node {
	return l.nodes[slices.IndexFunc(l.nodes[:3], func(n *node) bool { return n != a && n != b })]
}

// waitServing waits for a new answer of the wiki at its pod's address, and returns the host.
func (l *autoLab) waitServing(t *testing.T, among ...*node) (on *node) {
	t.Helper()
	since := time.Now()
	ok(t, hosts.Until(within(t, 3*time.Minute), "the wiki's pod to answer", func(context.Context) error {
		serving := l.pods.Serving(since)
		for _, on = range among {
			if slices.Contains(serving, on.Name) {
				return nil
			}
		}
		return fmt.Errorf("it answers on %q", serving)
	}))
	return on
}

// checkOneInstance checks the answers since its last call.
func (l *autoLab) checkOneInstance(t *testing.T) {
	t.Helper()
	periods, err := l.pods.Take()
	ok(t, err)
	t.Log(strings.TrimSpace(periods))
}

// wikiProcess returns the PID of the wiki's container on a host; "" = it has none.
func (n *node) wikiProcess(t *testing.T) string {
	return n.must(t, "pgrep -of 'httpd -p 808[0]' || true")
}

// setCables pulls or plugs the cables of hosts.
func setCables(t *testing.T, set func(*hosts.Host, context.Context) error, nodes ...*node) {
	t.Helper()
	for _, n := range nodes {
		ok(t, set(n.Host, t.Context()))
	}
}

func hasComeBack(a api.App) bool { return a.CameBack != nil }
