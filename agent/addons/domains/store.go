package domains

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

const maxBookFile = 1 << 20

// bookFile is the content of domains.json.
type bookFile struct {
	Cluster string       `json:"cluster"` // its ID: a board that joins another cluster takes no peering along
	Book    peering.Book `json:"book"`
}

// store holds the book. A change counts at once, also while the disk hangs or is full.
type store struct {
	path, cluster string

	mu     sync.Mutex
	book   peering.Book
	digest string

	writing sync.Mutex
	written string // digest of the book in the file
}

func (s *store) open(dir, cluster string) error {
	s.path, s.cluster = filepath.Join(dir, "domains.json"), cluster
	var f bookFile
	if err := durable.ReadJSON(s.path, maxBookFile, &f); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the peerings in %s: %w", s.path, err)
	}
	if f.Cluster == cluster {
		s.add(f.Book...)
		s.written = s.digest
	}
	return nil
}

func (s *store) read() (book peering.Book, digest string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.book, s.digest
}

func (s *store) add(records ...peering.Record) (was, now peering.Book) {
	s.mu.Lock()
	defer s.mu.Unlock()
	was = s.book
	s.book = s.book.With(records...)
	s.digest = s.book.Digest()
	return was, s.book
}

// save writes the book if the file has another one.
func (s *store) save() error {
	s.writing.Lock()
	defer s.writing.Unlock()
	book, digest := s.read()
	if digest == s.written {
		return nil
	}
	if err := durable.WriteJSON(s.path, bookFile{s.cluster, book}); err != nil {
		return fmt.Errorf("store the peerings in %s: %w", s.path, err)
	}
	s.written = digest
	return nil
}

func (e *Manager) book() peering.Book {
	book, _ := e.store.read()
	return book
}

// mergeRecords merges records into this host's book. The members fetch it, and saveBookOnChange writes it.
func (e *Manager) mergeRecords(records ...peering.Record) (was, now peering.Book) {
	if len(records) > 0 {
		was, now = e.store.add(records...)
		wait.Wake(e.changed)
		wait.Wake(e.unsaved)
		wait.Wake(e.wakeCaller)
	}
	return was, now
}

func (e *Manager) saveBookOnChange(ctx context.Context) {
	for running := true; running; {
		// The pause gathers changes into one write, and lies between the tries on a disk that fails.
		running = wait.On(ctx, e.unsaved) && wait.For(ctx, 2*time.Second)
		if len(e.book()) == 0 {
			continue
		}
		err := e.store.save()
		e.noteProblem("book", err, "`relevo health` shows whether its disk is full or read-only")
		if err != nil {
			wait.Wake(e.unsaved)
		}
	}
}
