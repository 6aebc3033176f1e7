// Package audit records who changed what, and from where.
//
// Events come in from the API of this host, and with orders from other members. An [Auditor] writes
// them to the journal, and to a [Log] of two files with limited size in the agent's data directory.
// Events are rare: an order of a person, or a change of the term or of a vote, so the card has a
// few writes a month.
package audit

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Record is one event.
type Record struct {
	At     time.Time `json:"at"`   // by the clock of Node; for people only
	Node   string    `json:"node"` // the member that recorded it
	Term   uint64    `json:"term"` // the newest that Node knew
	By     string    `json:"by,omitempty"`
	From   string    `json:"from,omitempty"`
	Action string    `json:"action"`
	Target string    `json:"target,omitempty"`
	// Outcome is done, refused (not possible now) or denied (not allowed). Why gives the
	// reason.
	Outcome string `json:"outcome"`
	Why     string `json:"why,omitempty"`
}

// Limits.
const (
	maxFile = 128 << 10 // bytes in each of the two files
	maxText = 400       // bytes in one field
	maxLine = 20 << 10  // bytes in one line: seven fields, in which escaping can make six bytes of one
)

// Log writes to audit.log, and keeps the previous file as audit.log.1.
type Log struct {
	path string
	mu   sync.Mutex
}

// open returns the log in dir. The first Append creates the file.
func open(dir string) *Log { return &Log{path: filepath.Join(dir, "audit.log")} }

// Append writes r, and returns when it is on the disk.
func (l *Log) Append(r Record) error {
	for _, s := range []*string{&r.Node, &r.By, &r.From, &r.Action, &r.Target, &r.Outcome, &r.Why} {
		*s = sanitize.Line(*s, maxText)
	}
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false) // otherwise "<" would need six bytes
	if err := enc.Encode(r); err != nil {
		return fmt.Errorf("write the audit: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if st, err := os.Lstat(l.path); err == nil && st.Size()+int64(b.Len()) > maxFile {
		if err := os.Rename(l.path, l.path+".1"); err != nil {
			return fmt.Errorf("write the audit: %w", err)
		}
	}
	f, err := os.OpenFile(l.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("write the audit: %w", err)
	}
	// After a power cut the last line may be incomplete. Start a new one then.
	newline := ""
	if st, err := f.Stat(); err == nil && st.Size() > 0 && !endsLine(l.path, st.Size()) {
		newline = "\n"
	}
	if _, err = f.WriteString(newline + b.String()); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("write the audit: %w", err)
	}
	return nil
}

func endsLine(path string, size int64) bool {
	f, err := os.Open(path)
	if err != nil {
		return true
	}
	defer f.Close()
	var last [1]byte
	_, err = f.ReadAt(last[:], size-1)
	return err != nil || last[0] == '\n'
}

// Read returns all records, the oldest first. It skips damaged lines.
func (l *Log) Read() ([]Record, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []Record
	for _, path := range []string{l.path + ".1", l.path} {
		b, err := readBounded(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return out, fmt.Errorf("read the audit: %w", err)
		}
		out = append(out, parse(b)...)
	}
	return out, nil
}

// readBounded reads at most twice the size that Append allows.
func readBounded(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b := make([]byte, 2*maxFile)
	n, err := f.ReadAt(b, 0)
	if n > 0 {
		return b[:n], nil
	}
	if st, serr := f.Stat(); serr == nil && st.Size() == 0 {
		return nil, nil
	}
	return nil, err
}

func parse(b []byte) []Record {
	var out []Record
	sc := bufio.NewScanner(bytes.NewReader(b))
	sc.Buffer(nil, 2*maxFile)
	for sc.Scan() {
		var r Record
		if len(sc.Bytes()) <= maxLine && json.Unmarshal(sc.Bytes(), &r) == nil && r.Action != "" && !r.At.IsZero() {
			out = append(out, r)
		}
	}
	return out
}
