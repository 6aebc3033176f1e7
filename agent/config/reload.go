package config

import "reflect"

// Reload takes over from next what the agent can change while it runs: log.level, max_lag, the accept_ keys,
// max_failovers, fence, health except its probe, kubernetes, domains, backup, updates, join, candidate.priority,
// candidate.never, candidate.pod_failover, candidate.replica except its sync_interval, and candidate.rehearsal except its
// memory. It returns the settings from now on, and the changed keys that wait for a restart.
func (c *Config) Reload(next *Config) (now *Config, waiting []string) {
	n := *c
	n.Log, n.MaxLag, n.MaxFailovers, n.Fence, n.Join = next.Log, next.MaxLag, next.MaxFailovers, next.Fence, next.Join
	n.AcceptManualFailover, n.AcceptLostWrites = next.AcceptManualFailover, next.AcceptLostWrites
	probe := c.Health.Probe
	n.Health = next.Health
	n.Health.Probe = probe
	n.Kubernetes, n.Domains, n.Backup, n.Updates = next.Kubernetes, next.Domains, next.Backup, next.Updates
	if c.Candidate != nil && next.Candidate != nil {
		cand := *c.Candidate
		cand.Priority, cand.Never = next.Candidate.Priority, next.Candidate.Never
		cand.PodFailover = next.Candidate.PodFailover
		cand.Rehearsal.Every, cand.Rehearsal.At = next.Candidate.Rehearsal.Every, next.Candidate.Rehearsal.At
		cand.Replica.VerifyInterval, cand.Replica.Synchronous = next.Candidate.Replica.VerifyInterval, next.Candidate.Replica.Synchronous
		n.Candidate = &cand
		// A new rehearsal may change the timeout at the next start. That is not a change of the
		// file, and is not reported as waiting.
		if cand.ControlPlane.API.StartByBoard && next.Candidate.ControlPlane.API.StartByBoard {
			then := *next
			c := *next.Candidate
			c.ControlPlane.API.StartTimeout, then.Candidate = cand.ControlPlane.API.StartTimeout, &c
			next = &then
		}
	}
	for _, k := range []struct {
		key  string
		a, b any
	}{
		{"cluster", n.Cluster, next.Cluster}, {"node", n.Node, next.Node}, {"data_dir", n.DataDir, next.DataDir},
		{"interface", n.Interface, next.Interface}, {"advertise", n.Advertise, next.Advertise}, {"lease_ttl", n.LeaseTTL, next.LeaseTTL},
		{"voter", n.Voter, next.Voter}, {"gossip", n.Gossip, next.Gossip}, {"peer", n.Peer, next.Peer}, {"mdns", n.MDNS, next.MDNS},
		{"http", n.HTTP, next.HTTP}, {"services", n.Services, next.Services}, {"cloudy", n.Cloudy, next.Cloudy}, {"dns", n.DNS, next.DNS}, {"socket", n.Socket, next.Socket}, {"access", n.Access, next.Access}, {"health.probe", n.Health.Probe, next.Health.Probe}, {"candidate", n.Candidate, next.Candidate},
	} {
		if !reflect.DeepEqual(k.a, k.b) {
			waiting = append(waiting, k.key)
		}
	}
	return &n, waiting
}
