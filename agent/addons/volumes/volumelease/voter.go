package volumelease

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// maxLeases allows one lease for each record, and as many that have yet to be dropped.
	maxLeases = 2 * steps.MaxRecords
	// maxRenewals fit into one call. A voter grants nothing to a call with more.
	maxRenewals = 48
)

// diskPatience is how long a renewal waits for the disk. Afterwards the record that was last read counts.
const diskPatience = 200 * time.Millisecond

// RenewReply answers a [lease.VolumeRound].
type RenewReply struct {
	Voters  []string          `json:"voters"`
	Paused  bool              `json:"paused,omitempty"`
	Uptime  time.Duration     `json:"uptime,omitempty"`  // of the voter's agent
	Answers map[string]answer `json:"answers,omitempty"` // by name; a voter without the record gives none
}

type answer struct {
	Granted  bool            `json:"granted,omitempty"`
	Revision steps.Revision  `json:"revision"`
	Terms    plan.LeaseTerms `json:"terms"`
}

// Voter grants leases by the records that the master has stored on this host.
type Voter struct {
	// ReadTerms decodes a record. It may be replaced before the first call.
	ReadTerms func(root, name string) (_ steps.Revision, _ plan.LeaseTerms, found bool)

	root      string
	clock     leasefile.Clock
	startedAt lease.Time
	reading   wait.Query[struct{}]
	saving    chan struct{} // held while notes are written

	mu      sync.Mutex
	volumes map[string]*voterVolume
}

// voterVolume is what a voter knows of one volume: the last renewal, and the record on its disk.
type voterVolume struct {
	lease.VolumeVoter
	revision    steps.Revision
	terms       plan.LeaseTerms
	file        os.FileInfo
	fencedUntil lease.Time // three rounds after the last grant with an end
	note        []byte     // on the disk; nil = there is surely none, empty = not known
}

// NewVoter returns a Voter that reads the records saved below root.
func NewVoter(root string, clock leasefile.Clock) *Voter {
	return &Voter{
		ReadTerms: storage.ReadLeaseTerms,
		root:      root,
		clock:     clock,
		startedAt: clock(),
		saving:    make(chan struct{}, 1),
		volumes:   map[string]*voterVolume{},
	}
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
	revision, terms, found := v.ReadTerms(v.root, name)
	if !found {
		return
	}
	if volume == nil {
		volume = v.recall(name)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	volume = cmp.Or(v.volumes[name], volume) // Another call may have added it.
	v.volumes[name] = volume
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
	reply := RenewReply{Voters: voters, Uptime: max(1, v.clock()-v.startedAt), Answers: map[string]answer{}}
	if len(round.Renewals) > maxRenewals || round.TTL <= 0 {
		return reply
	}
	// Reload the known records, but wait at most diskPatience. If the disk hangs, the versions in memory are used.
	v.reading.Get(ctx, diskPatience, func(context.Context) (none struct{}) {
		for _, name := range v.names() {
			v.reloadRecord(name)
		}
		return none
	})
	known := v.names()
	for _, renewal := range round.Renewals {
		if !slices.Contains(known, renewal.Name) { // The first renewal since this agent's start has to wait for the disk.
			v.reloadRecord(renewal.Name)
		}
	}
	v.mu.Lock()
	for _, renewal := range round.Renewals {
		if volume := v.volumes[renewal.Name]; volume != nil {
			// Grant comes last, since it also remembers the renewal. It refuses one that a later renewal has overtaken.
			granted := slices.Equal(voters, round.Voters) &&
				volume.terms.Allows(from) &&
				volume.Grant(v.clock(), from, round, renewal)
			if granted && !renewal.Endless {
				volume.fencedUntil = v.clock() + round.TTL/2
			}
			reply.Answers[renewal.Name] = answer{Granted: granted, Revision: volume.revision, Terms: volume.terms}
		}
	}
	v.mu.Unlock()

	v.saveNotes(ctx)
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, renewal := range round.Renewals {
		// After a restart, a note that is left would claim that this lease has an end.
		if a := reply.Answers[renewal.Name]; a.Granted && renewal.Endless && v.volumes[renewal.Name].note != nil && !offNote {
			a.Granted = false
			reply.Answers[renewal.Name] = a
		}
	}
	return reply
}

// FencedHosts returns the hosts to which this voter has granted a lease that has yet to end. A host stays listed for a
// while after it has asked for one without an end, since the answers may not have reached it.
func (v *Voter) FencedHosts() (hosts []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, volume := range v.volumes {
		host, endless := volume.Holder(v.clock())
		if (!endless || v.clock() < volume.fencedUntil) && volume.terms.Allows(host) {
			hosts = append(hosts, host)
		}
	}
	return union(hosts)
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
