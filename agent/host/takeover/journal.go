package takeover

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/util/durable"
)

// maxJournalSize limits the size of the journal file. A journal has a dozen steps of a line each.
const maxJournalSize = 64 << 10

// StepRecord is the outcome of one step of a takeover.
type StepRecord struct {
	Name string        `json:"name"`
	Took time.Duration `json:"took_ns"`
	Err  string        `json:"error,omitempty"`
	Did  string        `json:"did,omitempty"` // what the step did, where its name does not say it
	// Parallel says that the step ran in parallel with the next one, so that its time is not
	// added to the total.
	Parallel bool `json:"beside,omitempty"`

	unproven error // see Unproven
}

// Journal remembers this host's newest takeover. Its file is written after each durable step,
// so that a takeover that was cut off continues where it stopped.
type Journal struct {
	// Term of the newest takeover that began here, and the steps that it has completed.
	Term     uint64       `json:"term"`
	Steps    []StepRecord `json:"steps,omitempty"`
	Finished bool         `json:"finished,omitempty"`
	// OwnTerm is the term of this host's own datastore: the one at the control plane's path, as opposed
	// to the replica. 0 means that this datastore, if there is one, is older than relevo.
	OwnTerm uint64 `json:"own_term,omitempty"`

	path          string
	sharedOwnTerm atomic.Uint64 // copy of OwnTerm for other goroutines
	lost          bool
}

// Lost reports whether an earlier journal was damaged and its content is unknown. It is false
// on a new host, which never had one.
func (j *Journal) Lost() bool { return j.lost }

// LoadOwnTerm returns the term of this host's own datastore. Unlike the field OwnTerm, it is safe during a takeover.
func (j *Journal) LoadOwnTerm() uint64 { return j.sharedOwnTerm.Load() }

func (j *Journal) setOwnTerm(term uint64) {
	j.OwnTerm = term
	j.sharedOwnTerm.Store(term)
}

// OpenJournal reads the journal at path. A missing file gives an empty journal. So does a
// damaged one, which is renamed to path.damaged: after a power cut, an SD card that
// acknowledged writes too early leaves an empty file. No data can be overwritten because the journal was lost.
// The datastore itself records which promotion installed it, the voters know whether this host
// served, and whatever lies where a replica is to go is set aside in any case.
func OpenJournal(path string, log *slog.Logger) (*Journal, error) {
	damagedPath := path + ".damaged"
	j, err := readJournal(path)
	if errors.Is(err, errDamagedJournal) {
		if err := os.Rename(path, damagedPath); err != nil {
			return nil, fmt.Errorf("rename the damaged takeover journal: %w", err)
		}
		log.Error("the takeover journal is damaged; it was renamed and a new one begun", "kept", damagedPath, "err", err)
		j = &Journal{path: path}
	} else if err != nil {
		return nil, err
	}
	// Check the files, not err: an earlier agent may have renamed the journal, and ended before it wrote a new one.
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		_, err := os.Stat(damagedPath)
		j.lost = err == nil
	}
	return j, nil
}

// ReadOwnTerm reads the term of this host's own datastore from the journal at path. It changes nothing on disk, unlike
// [OpenJournal].
func ReadOwnTerm(path string) (uint64, error) {
	j, err := readJournal(path)
	if err != nil {
		return 0, err
	}
	return j.OwnTerm, nil
}

var errDamagedJournal = errors.New("is damaged")

// readJournal parses the journal at path. A missing file gives an empty journal, an invalid one errDamagedJournal.
func readJournal(path string) (*Journal, error) {
	j := &Journal{path: path}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return j, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the takeover journal: %w", err)
	}
	defer f.Close()
	dec := json.NewDecoder(&limitedReader{f, maxJournalSize})
	dec.DisallowUnknownFields()
	err = dec.Decode(j)
	if err == nil && dec.More() {
		err = errors.New("it contains more than one journal")
	}
	if err != nil {
		return nil, fmt.Errorf("the takeover journal %s %w: %w", path, errDamagedJournal, err)
	}
	j.sharedOwnTerm.Store(j.OwnTerm)
	return j, nil
}

// limitedReader is an io.LimitedReader that fails at its limit, so that a cut journal cannot
// look complete.
type limitedReader struct {
	file      *os.File
	remaining int
}

func (l *limitedReader) Read(p []byte) (int, error) {
	if l.remaining <= 0 {
		return 0, fmt.Errorf("it is larger than %d bytes", maxJournalSize)
	}
	n, err := l.file.Read(p[:min(len(p), l.remaining)])
	l.remaining -= n
	return n, err
}

// hasCompleted reports whether the step succeeded in this term.
func (j *Journal) hasCompleted(step string) bool {
	for _, s := range j.Steps {
		if s.Name == step && s.Err == "" {
			return true
		}
	}
	return false
}

// beginTerm forgets the steps of an earlier term. It changes nothing if the journal is at term already.
func (j *Journal) beginTerm(term uint64) {
	if j.Term != term {
		j.Term = term
		j.Steps = nil
		j.Finished = false
	}
}

// isHalfPromoted reports whether a promotion has installed data, this host's datastore, and was then interrupted: the
// journal has not recorded the installation, or has not recorded the end of that promotion.
func (j *Journal) isHalfPromoted(data OwnData) bool {
	installedByNewest := data.InstalledBy != 0 && data.InstalledBy == j.Term
	return data.InstalledBy > j.OwnTerm || (installedByNewest && !j.Finished)
}

// isFirstMaster reports whether this host's datastore is untouched by any promotion, so that serving it makes this host
// the cluster's first master. That also holds after an earlier attempt that completed no step.
func (j *Journal) isFirstMaster() bool {
	neverServed := j.OwnTerm == j.Term && !j.Finished && len(j.Steps) == 0
	return j.OwnTerm == 0 || neverServed
}

// write replaces the file so that a power cut leaves the old journal or the new one.
func (j *Journal) write(b []byte) error {
	if err := durable.Replace(j.path, b, 0o600); err != nil {
		return fmt.Errorf("write the takeover journal: %w", err)
	}
	return nil
}

// SeedJournal creates a journal which says that this host has been the master of term. It is used when the user has
// given up the Kubernetes cluster of that term, so that this host's new datastore counts as that term's. An existing
// journal is kept, since its host took part in the old cluster.
func SeedJournal(path string, term uint64) error {
	text, err := json.Marshal(&Journal{Term: term, OwnTerm: term, Finished: true})
	if err == nil {
		err = durable.New(path, text, 0o600)
	}
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}
