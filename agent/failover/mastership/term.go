package mastership

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// storedTerm is the newest term that this host knew, in term.json. An agent that starts without a quorum
// must know that there was a master, or it might take what runs on its host for the first one. The
// file is written when the term changes, so a few times a year.
type storedTerm struct {
	Term     uint64 `json:"term"`
	Holder   string `json:"holder"`
	Released bool   `json:"released,omitempty"`
}

// ReadTerm reads the newest term that an earlier process knew.
func (s *Supervisor) ReadTerm() error {
	fact, err := ReadStoredTerm(s.cluster.Config.DataDir)
	if errors.Is(err, errDamagedTerm) { // start anyway: only a running agent can stop a stray control plane
		s.log.Error("the newest term is not known until the voters tell it", "err", err)
	} else if err != nil {
		return err
	}
	s.cluster.TermAtStart = fact
	s.cluster.Term.Store(fact.Term)
	s.changes.newestTerm = fact.Term
	return nil
}

const termFile = "term.json"

var errDamagedTerm = errors.New("is damaged")

// ReadStoredTerm returns the newest term that the agent with a data directory has known; term 0 = none.
func ReadStoredTerm(dataDir string) (lease.Fact, error) {
	path := filepath.Join(dataDir, termFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return lease.Fact{}, nil
	}
	if err != nil {
		return lease.Fact{}, fmt.Errorf("read the newest known term: %w", err)
	}
	var stored storedTerm
	if err := json.Unmarshal(data, &stored); err != nil || stored.Term == 0 {
		return lease.Fact{}, fmt.Errorf("%s %w: the agent rewrites it when it reaches the voters", path, errDamagedTerm)
	}
	return lease.Fact{Term: stored.Term, Holder: stored.Holder, Released: stored.Released}, nil
}

func writeTerm(path string, f lease.Fact) error {
	b, err := json.Marshal(storedTerm{f.Term, f.Holder, f.Released})
	if err != nil {
		return err
	}
	return durable.Replace(path, b, 0o600)
}

// onStateCommitted publishes a new agreed state to the rest of the agent, and has its term audited and stored.
func (s *Supervisor) onStateCommitted(fact lease.Fact) {
	before := s.cluster.Term.Swap(max(fact.Term, s.cluster.Term.Load()))
	s.changes.count(s.cluster.Quorum.State())
	s.cluster.NotifyChange()
	s.cluster.GossipTags()
	if fact.Term != 0 {
		s.auditTerm(fact, before)
		s.pendingWrites.term.Store(&fact)
		wait.Wake(s.pendingWrites.due)
	}
}

// saveTerm writes the term to the disk, if it is new. On the founder, the host that ran `relevo init`, it also removes
// the file that lets this host bootstrap a cluster.
func (s *Supervisor) saveTerm(fact lease.Fact) {
	stored, err := ReadStoredTerm(s.cluster.Config.DataDir)
	if err == nil && stored.Term == fact.Term && stored.Holder == fact.Holder && stored.Released == fact.Released {
		return
	}
	if s.cluster.Founder { // the cluster is founded, and this host must never found it again
		if err := os.Remove(filepath.Join(s.cluster.Config.DataDir, "bootstrap")); err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.log.Error("founder's mark not removed", "err", err)
		}
	}
	if err := writeTerm(filepath.Join(s.cluster.Config.DataDir, termFile), fact); err != nil {
		s.log.Error("newest term not noted", "err", err)
	}
}
