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

// termNote is the newest term that this host knew, in term.json. An agent that starts without a quorum
// must know that there was a master, or it might take what runs on its host for the first one. The
// file is written when the term changes, so a few times a year.
type termNote struct {
	Term     uint64 `json:"term"`
	Holder   string `json:"holder"`
	Released bool   `json:"released,omitempty"`
}

// ReadTerm reads the newest term that an earlier process knew.
func (s *Supervisor) ReadTerm() error {
	f, err := NotedTerm(s.cluster.Config.DataDir)
	if errors.Is(err, errDamagedTerm) { // an agent that refused to start would stop no control plane either
		s.log.Error("the newest term is not known until the voters tell it", "err", err)
	} else if err != nil {
		return err
	}
	s.cluster.TermAtStart = f
	s.cluster.Term.Store(f.Term)
	s.changes.newest = f.Term
	return nil
}

const termFile = "term.json"

var errDamagedTerm = errors.New("is damaged")

// NotedTerm returns the newest term that the agent with a data directory has known; term 0 = none.
func NotedTerm(dataDir string) (lease.Fact, error) {
	path := filepath.Join(dataDir, termFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return lease.Fact{}, nil
	}
	if err != nil {
		return lease.Fact{}, fmt.Errorf("read the newest known term: %w", err)
	}
	var n termNote
	if err := json.Unmarshal(b, &n); err != nil || n.Term == 0 {
		return lease.Fact{}, fmt.Errorf("%s %w: the agent rewrites it when it reaches the voters", path, errDamagedTerm)
	}
	return lease.Fact{Term: n.Term, Holder: n.Holder, Released: n.Released}, nil
}

func writeTerm(path string, f lease.Fact) error {
	b, err := json.Marshal(termNote{f.Term, f.Holder, f.Released})
	if err != nil {
		return err
	}
	return durable.Replace(path, b, 0o600)
}

// stateCommitted notes a new agreed state.
func (s *Supervisor) stateCommitted(f lease.Fact) {
	before := s.cluster.Term.Swap(max(f.Term, s.cluster.Term.Load()))
	s.changes.count(s.cluster.Quorum.State())
	s.cluster.NotifyChange()
	s.cluster.GossipTags()
	if f.Term != 0 {
		s.auditTerm(f, before)
		s.notes.term.Store(&f)
		wait.Wake(s.notes.due)
	}
}

// saveTerm writes the term to the disk, if it is new.
func (s *Supervisor) saveTerm(f lease.Fact) {
	noted, err := NotedTerm(s.cluster.Config.DataDir)
	if err == nil && noted.Term == f.Term && noted.Holder == f.Holder && noted.Released == f.Released {
		return
	}
	if s.cluster.Founder { // the cluster is founded, and this host must never found it again
		if err := os.Remove(filepath.Join(s.cluster.Config.DataDir, "bootstrap")); err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.log.Error("founder's mark not removed", "err", err)
		}
	}
	if err := writeTerm(filepath.Join(s.cluster.Config.DataDir, termFile), f); err != nil {
		s.log.Error("newest term not noted", "err", err)
	}
}
