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

// maxJournal limits the size of the journal file. A journal has a dozen steps of a line each.
const maxJournal = 64 << 10

// StepRecord tells what became of one step.
type StepRecord struct {
	Name string        `json:"name"`
	Took time.Duration `json:"took_ns"`
	Err  string        `json:"error,omitempty"`
	Did  string        `json:"did,omitempty"` // what the step did, where its name does not say it
	// Beside says that the step ran in parallel with the next one, so that its time is not
	// added to the total.
	Beside bool `json:"beside,omitempty"`

	unproven error // see Unproven
}

// Journal remembers this host's newest takeover. Its file is written after each durable step,
// so that a takeover that was cut off continues where it stopped.
type Journal struct {
	// Term of the newest takeover that began here, and the steps that it has completed.
	Term     uint64       `json:"term"`
	Steps    []StepRecord `json:"steps,omitempty"`
	Finished bool         `json:"finished,omitempty"`
	// OwnTerm is the term of the datastore at the control plane's own path on this host. 0
	// means that this datastore, if there is one, is older than relevo.
	OwnTerm uint64 `json:"own_term,omitempty"`

	path string
	own  atomic.Uint64 // copy of OwnTerm for other goroutines
	lost bool
}

// Lost reports whether an earlier journal was damaged and its content is unknown. It is false
// on a new host, which never had one.
func (j *Journal) Lost() bool { return j.lost }

// OwnData returns OwnTerm. It may be called while a takeover runs.
func (j *Journal) Own() uint64 { return j.own.Load() }

func (j *Journal) setOwn(term uint64) {
	j.OwnTerm = term
	j.own.Store(term)
}

// OpenJournal reads the journal at path. A missing file gives an empty journal. So does a
// damaged one, which is renamed to path.damaged: after a power cut, an SD card that
// acknowledged writes too early leaves an empty file. Losing the journal overwrites nothing.
// The datastore itself notes which promotion installed it, the voters know whether this host
// served, and whatever lies where a copy is to go is set aside in any case.
func OpenJournal(path string, log *slog.Logger) (*Journal, error) {
	kept := path + ".damaged"
	j, err := readJournal(path)
	if errors.Is(err, errDamagedJournal) {
		if err := os.Rename(path, kept); err != nil {
			return nil, fmt.Errorf("rename the damaged takeover journal: %w", err)
		}
		log.Error("the takeover journal is damaged; it was renamed and a new one begun", "kept", kept, "err", err)
		j, err = &Journal{path: path}, nil
	}
	if err != nil {
		return nil, err
	}
	// The damaged journal may also be from an agent that ended before it wrote a new one.
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		_, err := os.Stat(kept)
		j.lost = err == nil
	}
	return j, nil
}

// OwnTerm returns OwnTerm of the journal at path. It changes nothing on disk, unlike
// [OpenJournal].
func OwnTerm(path string) (uint64, error) {
	j, err := readJournal(path)
	if err != nil {
		return 0, err
	}
	return j.OwnTerm, nil
}

var errDamagedJournal = errors.New("is damaged")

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
	dec := json.NewDecoder(&limitedReader{f, maxJournal})
	dec.DisallowUnknownFields()
	err = dec.Decode(j)
	if err == nil && dec.More() {
		err = errors.New("it contains more than one journal")
	}
	if err != nil {
		return nil, fmt.Errorf("the takeover journal %s %w: %w", path, errDamagedJournal, err)
	}
	j.own.Store(j.OwnTerm)
	return j, nil
}

// limitedReader is an io.LimitedReader that fails at its limit, so that a cut journal cannot
// look complete.
type limitedReader struct {
	f *os.File
	n int
}

func (l *limitedReader) Read(p []byte) (int, error) {
	if l.n <= 0 {
		return 0, fmt.Errorf("it is larger than %d bytes", maxJournal)
	}
	n, err := l.f.Read(p[:min(len(p), l.n)])
	l.n -= n
	return n, err
}

// done reports whether the step succeeded in this term.
func (j *Journal) done(step string) bool {
	for _, s := range j.Steps {
		if s.Name == step && s.Err == "" {
			return true
		}
	}
	return false
}

// write replaces the file so that a power cut leaves the old journal or the new one.
func (j *Journal) write(b []byte) error {
	if err := durable.Replace(j.path, b, 0o600); err != nil {
		return fmt.Errorf("write the takeover journal: %w", err)
	}
	return nil
}

// Vouch begins the journal of a host whose new datastore takes the place of that of a term, since a person has ended
// that cluster. A host that has a journal has had a part in it, and keeps what it knows.
func Vouch(path string, term uint64) error {
	text, err := json.Marshal(&Journal{Term: term, OwnTerm: term, Finished: true})
	if err == nil {
		err = durable.New(path, text, 0o600)
	}
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}
