package config

import (
	"slices"

	"relevo.dev/relevo/agent/api"
)

// Reload takes over from next what the agent can change while it runs. It returns the settings from now on, and the
// changed keys that wait for a restart.
func (c *Config) Reload(next *Config) (now *Config, waiting []string) {
	n := *c
	n.Log, n.MaxLag, n.MaxFailovers, n.Fence, n.Join = next.Log, next.MaxLag, next.MaxFailovers, next.Fence, next.Join
	n.AcceptManualFailover, n.AcceptLostWrites, n.Tiebreaker = next.AcceptManualFailover, next.AcceptLostWrites, next.Tiebreaker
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
	}
	return &n, differences(n.Settings(), next.Settings())
}

// reloaded lists the keys and sections that [Config.Reload] takes over, but for health.probe.
var reloaded = []string{
	"log", "max_lag", "max_failovers", "fence", "join", "accept_manual_failover", "accept_lost_writes", "tiebreaker", "health",
	"kubernetes", "domains", "backup", "updates", "candidate.priority", "candidate.never", "candidate.pod_failover",
	"candidate.rehearsal.every", "candidate.rehearsal.at", "candidate.replica.verify_interval", "candidate.replica.synchronous",
}

// Pending returns the keys in which c differs from the settings of a running agent, by what would apply them.
// Neither list is nil.
func (c *Config) Pending(running []api.Setting) (restart, reload []string) {
	restart = []string{}
	reload = []string{}
	for _, key := range differences(running, c.Settings()) {
		if key != "health.probe" && slices.ContainsFunc(reloaded, func(section string) bool { return under(key, section) }) {
			reload = append(reload, key)
		} else {
			restart = append(restart, key)
		}
	}
	return restart, reload
}
