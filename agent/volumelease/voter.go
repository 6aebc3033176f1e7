package volumelease

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/wait"
)

// maxLeases is that of all applications and namespaces together.
const maxLeases = 2 * storage.MaxRecords

// diskPatience is how long a renewal waits for the disk. Afterwards the record that was last read counts.
const diskPatience = 200 * time.Millisecond

// RenewReply answers a [lease.VolumeRound].
type RenewReply struct {
	Voters  []string          `json:"voters"`
	Paused  bool              `json:"paused,omitempty"`
	Answers map[string]answer `json:"answers,omitempty"` // by name; a voter without the record gives none
}

type answer struct {
	Granted  bool           `json:"granted,omitempty"`
	Revision steps.Revision `json:"revision"`
	Terms    plan.Terms     `json:"terms"`
}

// Voter grants leases by the records that the master has stored on this host.
type Voter struct {
	root    string
	clock   leasefile.Clock
	reading wait.Query[struct{}]

	mu      sync.Mutex
	volumes map[string]*witnessed
}

type witnessed struct {
	lease.VolumeVoter
	revision steps.Revision
	terms    plan.Terms
	file     os.FileInfo
}

// NewVoter returns a Voter that reads the records saved below root.
func NewVoter(root string, clock leasefile.Clock) *Voter {
	return &Voter{root: root, clock: clock, volumes: map[string]*witnessed{}}
}

// read takes in the record on the disk, if that has changed.
func (v *Voter) read(name string) {
	if !steps.ValidName(name) {
		return
	}
	file, err := os.Stat(steps.StatePath(v.root, name))
	v.mu.Lock()
	w := v.volumes[name]
	unchanged := err != nil || w != nil && os.SameFile(w.file, file) && w.file.ModTime().Equal(file.ModTime())
	v.mu.Unlock()
	if unchanged {
		return
	}
	revision, terms, found := storage.ReadTerms(v.root, name)
	if !found {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if w = v.volumes[name]; w == nil {
		w = new(witnessed)
		v.volumes[name] = w
	}
	if !w.revision.After(revision) { // Another call may have read a later one.
		w.revision, w.terms, w.file = revision, terms, file
	}
}

// Renew grants what the records allow (V2). voters is the list that this host knows.
func (v *Voter) Renew(ctx context.Context, from string, round lease.VolumeRound, voters []string) RenewReply {
	reply := RenewReply{Voters: voters, Answers: map[string]answer{}}
	if len(round.Renewals) > maxLeases || round.TTL <= 0 {
		return reply
	}
	v.reading.Get(ctx, diskPatience, func(context.Context) (none struct{}) {
		for _, name := range v.names() {
			v.read(name)
		}
		return none
	})
	for _, r := range round.Renewals {
		if !slices.Contains(v.names(), r.Name) { // The first renewal since this agent's start has to wait for the disk.
			v.read(r.Name)
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, r := range round.Renewals {
		if w := v.volumes[r.Name]; w != nil {
			granted := slices.Equal(voters, round.Voters) && w.terms.Allows(from) && w.Grant(v.clock(), from, round, r)
			reply.Answers[r.Name] = answer{granted, w.revision, w.terms}
		}
	}
	return reply
}

func (v *Voter) names() (names []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for name := range v.volumes {
		names = append(names, name)
	}
	return names
}

// Witness changes nothing, so any member may ask.
func (v *Voter) Witness(_ context.Context, _ string, q storage.LeaseQuestion) (lease.VolumeWitness, error) {
	v.read(q.Name)
	v.mu.Lock()
	defer v.mu.Unlock()
	w := v.volumes[q.Name]
	if w == nil {
		return lease.VolumeWitness{}, fmt.Errorf("it has no record of %.70q", q.Name)
	}
	return w.Witness(v.clock(), q.Host, !w.terms.Allows(q.Host)), nil
}
