package notify

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/notify/alert"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// The ledger has a file of its own, since a backup contains only the targets.
const (
	bookFile   = "notify.json"
	ledgerFile = "notify-sent.json"
	maxFile    = 4 << 20
)

type fileContent struct {
	Cluster string       `json:"cluster"` // its ID: a host that joins another cluster takes nothing along
	Book    book         `json:"targets,omitempty"`
	Ledger  alert.Ledger `json:"ledger,omitzero"`
}

func (s fileContent) digest() string { return s.Book.digest() + versionDigest(s.Ledger.Version) }

func versionDigest(v alert.Version) string {
	if len(v) == 0 {
		return ""
	}
	return shortHash(fmt.Append(nil, v)) // fmt sorts the keys
}

type file struct {
	path, cluster string

	mu      sync.Mutex
	written string // the digest of its content
}

func (f *file) load() (fileContent, error) {
	var s fileContent
	err := durable.ReadJSON(f.path, maxFile, &s)
	if errors.Is(err, fs.ErrNotExist) {
		return fileContent{}, nil
	}
	if err != nil {
		return fileContent{}, fmt.Errorf("read %s: %w", f.path, err)
	}
	if s.Cluster != f.cluster {
		return fileContent{}, nil
	}
	f.written = s.digest()
	return s, nil
}

// save writes the content if it has changed. It gets the content under the lock, so that an older one never comes last.
func (f *file) save(content func() fileContent) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := content()
	s.Cluster = f.cluster
	if s.digest() == f.written {
		return nil
	}
	if err := durable.WriteJSON(f.path, s); err != nil {
		return fmt.Errorf("write %s: %w", f.path, err)
	}
	f.written = s.digest()
	return nil
}

func (m *Manager) saveBook() error {
	err := m.bookFile.save(func() fileContent { return fileContent{Book: m.snapshot().book} })
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.state.book) > 0 { // otherwise a damaged file is still there
		m.state.storeErr = err
	}
	return err
}

// saveOnChange saves changes beside the other work: a disk that hangs is one of the things to report.
func (m *Manager) saveOnChange(ctx context.Context) {
	pause := time.Second // gathers a message and its deliveries into one write
	for running := true; running; {
		running = wait.On(ctx, m.unsaved) && wait.For(ctx, pause)
		pause = time.Second
		err := errors.Join(m.saveBook(), m.ledgerFile.save(func() fileContent { return fileContent{Ledger: m.snapshot().ledger} }))
		if err != nil {
			m.cluster.WarnOnce("cannot store the state of notifications", err)
			pause = time.Minute
			wait.Wake(m.unsaved)
		}
	}
}
