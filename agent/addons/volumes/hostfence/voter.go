package hostfence

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/durable"
)

// Action is what a voter does with its record of a boot, before it tells of the lease.
type Action string

// The actions.
const (
	Ask    Action = ""
	Admit  Action = "admit"
	Revoke Action = "revoke"
)

// Motion is the master's call to a voter.
type Motion struct {
	Action Action `json:"action,omitempty"`
	Host   string `json:"host"`
	Boot   string `json:"boot"`
}

const maxRecordBytes = 1 << 10

// Voter grants the leases of hosts (H2). It has a file with [plan.LeaseTerms] for each boot.
type Voter struct {
	*volumelease.Voter
	root    string
	writing chan struct{} // held while a record is changed
}

// NewVoter returns a Voter that keeps its records below root.
func NewVoter(root string, clock leasefile.Clock) *Voter {
	v := &Voter{Voter: volumelease.NewVoter(root, clock), root: root, writing: make(chan struct{}, 1)}
	v.ReadTerms = readTerms
	return v
}

// readTerms gives a revocation the only revision after the first.
func readTerms(root, boot string) (revision steps.Revision, terms plan.LeaseTerms, found bool) {
	text, err := durable.ReadBounded(steps.StatePath(root, boot), maxRecordBytes)
	if err != nil || json.Unmarshal(text, &terms) != nil || terms.Host == "" {
		return revision, plan.LeaseTerms{}, false
	}
	if terms.Revoked {
		revision.Epoch = 1
	}
	return revision, terms, true
}

// Record carries out a motion, and returns what this voter then knows of the lease.
func (v *Voter) Record(ctx context.Context, motion Motion) (lease.VolumeWitness, error) {
	if !step.ValidID(motion.Boot) || motion.Host == "" || len(motion.Host) > 255 {
		return lease.VolumeWitness{}, errors.New("the request is not understood")
	}
	select {
	case v.writing <- struct{}{}:
		defer func() { <-v.writing }()
	case <-ctx.Done():
		return lease.VolumeWitness{}, ctx.Err()
	}
	var err error
	_, terms, found := readTerms(v.root, motion.Boot)
	switch {
	case found && terms.Host != motion.Host:
		err = fmt.Errorf("it had the name %s in this boot: reboot it", terms.Host)
	case motion.Action == Admit && !found:
		v.forgetBoots(ctx, motion.Host)
		err = v.write(motion)
	// A revocation that comes late must not reboot a host that has returned.
	case motion.Action == Revoke && !terms.Revoked && !isValid(v.witness(ctx, motion.Host, motion.Boot)):
		err = v.write(motion)
	}
	return v.witness(ctx, motion.Host, motion.Boot), err
}

// witness returns the zero value, which proves nothing, for a boot without a record.
func (v *Voter) witness(ctx context.Context, host, boot string) lease.VolumeWitness {
	witness, _ := v.Witness(ctx, "", storage.LeaseQuestion{Name: boot, Host: host})
	return witness
}

func isValid(w lease.VolumeWitness) bool { return w.Endless || w.Silent < w.TTL }

func (v *Voter) write(motion Motion) error {
	path := steps.StatePath(v.root, motion.Boot)
	text, _ := json.Marshal(plan.LeaseTerms{Host: motion.Host, Leased: true, Revoked: motion.Action == Revoke}) // Plain data cannot fail.
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return durable.Replace(path, text, 0o600)
}

// forgetBoots deletes the records of a host that are not in use. A revocation stays: the board may run on, while its
// card has booted in another.
func (v *Voter) forgetBoots(ctx context.Context, host string) {
	paths, _ := filepath.Glob(steps.StatePath(v.root, "*"))
	for _, path := range paths {
		boot := strings.TrimSuffix(filepath.Base(path), ".json")
		if _, terms, _ := readTerms(v.root, boot); !terms.Allows(host) {
			continue
		}
		if last := v.witness(ctx, host, boot); last.Silent >= last.TTL {
			v.DeleteFiles(boot)
		}
	}
}
