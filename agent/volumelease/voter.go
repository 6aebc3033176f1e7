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

// maxLeases allows one lease for each application and each protected namespace.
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
	Granted  bool            `json:"granted,omitempty"`
	Revision steps.Revision  `json:"revision"`
	Terms    plan.LeaseTerms `json:"terms"`
}

// Voter grants leases by the records that the master has stored on this host.
type Voter struct {
	root    string
	clock   leasefile.Clock
	reading wait.Query[struct{}]

	mu      sync.Mutex
	volumes map[string]*voterVolume
}

// voterVolume is what a voter knows of one volume: the last renewal, and the record on its disk.
type voterVolume struct {
	lease.VolumeVoter
	revision steps.Revision
	terms    plan.LeaseTerms
	file     os.FileInfo
}

// NewVoter returns a Voter that reads the records saved below root.
func NewVoter(root string, clock leasefile.Clock) *Voter {
	return &Voter{root: root, clock: clock, volumes: map[string]*voterVolume{}}
}

// reloadRecord reads the lease terms of a volume from this host's disk, if their file has changed.
func (v *Voter) reloadRecord(name string) {
	if !steps.ValidName(name) {
		return
	}
	file, err := os.Stat(steps.StatePath(v.root, name))
	v.mu.Lock()
	volume := v.volumes[name]
	// If the file is missing or unreadable, the terms that were last read stay in force.
	unchanged := err != nil ||
		(volume != nil && os.SameFile(volume.file, file) && volume.file.ModTime().Equal(file.ModTime()))
	v.mu.Unlock()
	if unchanged {
		return
	}
	revision, terms, found := storage.ReadLeaseTerms(v.root, name)
	if !found {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	volume = v.volumes[name]
	if volume == nil {
		volume = new(voterVolume)
		v.volumes[name] = volume
	}
	if !volume.revision.After(revision) { // Another call may have read a later one.
		volume.revision = revision
		volume.terms = terms
		volume.file = file
	}
}

// Renew answers the request of the host from to renew its volume leases. A lease is granted if the volume's record on
// this voter's disk allows that host to hold it (rule V2 in package lease). None is granted unless the sender's list of
// voters equals voters, this host's list. Each answer includes the record's revision and lease terms, from which the
// sender learns of a failover.
func (v *Voter) Renew(ctx context.Context, from string, round lease.VolumeRound, voters []string) RenewReply {
	reply := RenewReply{Voters: voters, Answers: map[string]answer{}}
	if len(round.Renewals) > maxLeases || round.TTL <= 0 {
		return reply
	}
	// Reload the known records, but wait at most diskPatience. If the disk hangs, the versions in memory are used.
	v.reading.Get(ctx, diskPatience, func(context.Context) (none struct{}) {
		for _, name := range v.names() {
			v.reloadRecord(name)
		}
		return none
	})
	for _, renewal := range round.Renewals {
		if !slices.Contains(v.names(), renewal.Name) { // The first renewal since this agent's start has to wait for the disk.
			v.reloadRecord(renewal.Name)
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, renewal := range round.Renewals {
		if volume := v.volumes[renewal.Name]; volume != nil {
			// Grant comes last, since it also remembers the renewal. It refuses one that a later renewal has overtaken.
			granted := slices.Equal(voters, round.Voters) &&
				volume.terms.Allows(from) &&
				volume.Grant(v.clock(), from, round, renewal)
			reply.Answers[renewal.Name] = answer{Granted: granted, Revision: volume.revision, Terms: volume.terms}
		}
	}
	return reply
}

// names returns the volumes whose records the voter has read.
func (v *Voter) names() (names []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for name := range v.volumes {
		names = append(names, name)
	}
	return names
}

// Witness tells when this voter last renewed a host's lease, and whether its saved record revokes it. It grants
// nothing, so any member may ask.
func (v *Voter) Witness(_ context.Context, _ string, q storage.LeaseQuestion) (lease.VolumeWitness, error) {
	v.reloadRecord(q.Name)
	v.mu.Lock()
	defer v.mu.Unlock()
	volume := v.volumes[q.Name]
	if volume == nil {
		return lease.VolumeWitness{}, fmt.Errorf("it has no record of %.70q", q.Name)
	}
	revoked := !volume.terms.Allows(q.Host)
	return volume.Witness(v.clock(), q.Host, revoked), nil
}
