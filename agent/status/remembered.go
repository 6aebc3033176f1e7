package status

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Some problems are known to one host only, and do not end when that is switched off: see [api.Code.Persists]. Each
// member gossips a digest of these. The others fetch them when it changes, and store them. The same goes for its
// accept_manual_failover, which counts for the whole cluster.

const (
	memoryFile     = "problems.json"
	maxMemoryBytes = 4 << 20
	// noProblems is the digest if there is nothing to remember. A member without a digest has not looked yet.
	noProblems = "0"
)

// problemMemory holds the persistent problems of the other members.
type problemMemory struct {
	Cluster string                  `json:"cluster"` // its ID: a host that joins another cluster takes nothing along
	Hosts   map[string]hostProblems `json:"hosts"`
}

type hostProblems struct {
	Digest        string        `json:"digest"`
	Problems      []api.Problem `json:"problems"`
	AcceptsManual bool          `json:"accepts_manual,omitempty"`
}

// persistent returns those of a host's problems that hold while it is off.
func persistent(all []api.Problem) []api.Problem {
	return limited(slices.DeleteFunc(slices.Clone(all), func(p api.Problem) bool { return !p.Code.Persists() }))
}

// digestOf identifies what the others remember of a host. It leaves out the problems' sentences, in which an age may grow.
func digestOf(problems []api.Problem, acceptsManual bool) string {
	if len(problems) == 0 && !acceptsManual {
		return noProblems
	}
	sum := crc32.NewIEEE()
	fmt.Fprintln(sum, acceptsManual)
	for _, p := range problems {
		fmt.Fprintln(sum, p.Code, p.Case, p.Values)
	}
	return strconv.FormatUint(uint64(sum.Sum32()), 16)
}

func (r *Reporter) memoryPath() string { return filepath.Join(r.cluster.Config.DataDir, memoryFile) }

// loadMemory returns what this host has stored of the others' problems.
func (r *Reporter) loadMemory() *problemMemory {
	var stored problemMemory
	err := durable.ReadJSON(r.memoryPath(), maxMemoryBytes, &stored)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.cluster.Log.Warn("the problems of members that are off are forgotten", "file", r.memoryPath(), "err", err)
	}
	if id := r.cluster.Identity.ClusterID(); err != nil || stored.Cluster != id {
		return &problemMemory{Cluster: id}
	}
	return &stored
}

// rememberProblems keeps this host's digest and its memory of the others up to date, until ctx ends.
func (r *Reporter) rememberProblems(ctx context.Context) {
	members := r.cluster.Pool.Watch()
	defer r.cluster.Pool.Unwatch(members)
	unsaved := false
	reloaded := r.cluster.Live.Replaced()
	for {
		select {
		case <-ctx.Done():
			return
		case <-members:
		case <-reloaded:
			reloaded = r.cluster.Live.Replaced()
			r.refreshDigest()
		case <-r.parts.Events.Measured():
			r.refreshDigest()
		}
		if unsaved = r.refreshMemory(ctx) || unsaved; unsaved && !r.cluster.StateDiskFailed() {
			unsaved = !r.saveMemory()
		}
	}
}

func (r *Reporter) refreshDigest() {
	if !r.cluster.StateDiskFailed() { // the features would report their files as missing
		r.featureProblems()
	}
}

// refreshMemory fetches the problems of the members whose digest is new, and forgets those of former members. It reports
// whether the memory has changed.
func (r *Reporter) refreshMemory(ctx context.Context) (changed bool) {
	before := r.remembered.Load()
	hosts := map[string]hostProblems{}
	maps.Copy(hosts, before.Hosts)
	roster := r.cluster.Roster()
	maps.DeleteFunc(hosts, func(node string, _ hostProblems) bool { return roster.WasRemoved(node) })
	for _, m := range r.cluster.Pool.Members() {
		switch digest := m.Tags[cluster.TagProblems]; {
		case m.Node == r.node || m.Status != gossip.Alive || digest == "" || digest == hosts[m.Node].Digest || roster.WasRemoved(m.Node):
		case digest == noProblems:
			delete(hosts, m.Node)
		default:
			var summary Summary
			if err := r.cluster.AskVoter(ctx, m.Node, cluster.PathSummary, summaryRequest{}, &summary); err != nil || summary.DiskFailure != nil {
				continue // the next measurement tries again
			}
			problems := persistent(summary.Problems)
			digest = digestOf(problems, summary.AcceptsManual)
			sanitize.All(&problems, maxProblems)
			hosts[m.Node] = hostProblems{digest, problems, summary.AcceptsManual}
		}
	}
	if maps.EqualFunc(hosts, before.Hosts, func(x, y hostProblems) bool { return x.Digest == y.Digest }) {
		return false
	}
	r.remembered.Store(&problemMemory{before.Cluster, hosts})
	return true
}

func (r *Reporter) saveMemory() (saved bool) {
	err := durable.WriteJSON(r.memoryPath(), r.remembered.Load())
	if err != nil {
		r.cluster.WarnOnce("the problems of the other members could not be stored", err)
	}
	return err == nil
}

// rememberedProblems returns the persistent problems of the members that cannot report them now.
func (in observations) rememberedProblems() (problems []api.Problem) {
	for _, m := range in.members {
		answer, hasAnswered := in.answers[m.Node]
		if diskFailed := answer.DiskFailure != nil && answer.DiskFailure.State; hasAnswered && !diskFailed {
			continue
		}
		for _, p := range in.remembered[m.Node].Problems {
			if in.shows(m.Node, p, problems) {
				p = attributed(m.Node, p)
				p.Do = fmt.Sprintf("bring %[1]s back; then: %[2]s. If %[1]s is gone for good, its removal ends this", m.Node, p.Do)
				if p.Code == api.CodeBackupKey { // That cannot wait, and a removal would only end the warning.
					p.Do = "if the backups are encrypted, type `sudo relevo backup key` on a candidate now, and keep the key away from the cluster. " +
						"When " + m.Node + " is back, type that there"
				}
				problems = append(problems, p)
			}
		}
	}
	return problems
}
