package quorum

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"sync"

	"relevo.dev/relevo/agent/util/wait"
)

// ballot is raft's StableStore. It keeps on disk what this node has promised to others: the raft term, its vote, and
// how far its log reaches. It is one small file that is always replaced as a whole.
//
// Format: one line "relevo ballot 1 <crc32c of the rest, hex>", then JSON.
type ballot struct {
	path string
	// fatal is called when the raft term cannot be stored; raft itself would panic.
	fatal func(error)
	// awaitDisk, if set, is called instead of fatal. It returns when the write may be tried again.
	awaitDisk func(error)

	mu             sync.Mutex
	data           ballotData
	stagedVoteTerm []byte // the value of LastVoteTerm, held back until the candidate's name follows
	pendingLast    uint64 // the value of data.Last that saveInBackground is to write
	wake           chan struct{}
	closing        chan struct{}
	done           chan struct{}
}

type ballotData struct {
	Node    string            `json:"node"`    // detects an SD card that was copied to another board
	Cluster string            `json:"cluster"` // detects a directory of another cluster
	Stable  map[string][]byte `json:"stable"`  // raft's own keys
	Last    uint64            `json:"last"`    // the log reaches at least to this entry
	Floor   uint64            `json:"floor"`   // entries up to this one were dropped: a snapshot covers them
}

const (
	ballotFile   = "ballot"
	ballotSpare  = "ballot.new"
	ballotHeader = "relevo ballot 1 "
	maxBallot    = 64 << 10

	// The names of raft's own keys (raft.go: keyCurrentTerm and so on).
	keyTerm         = "CurrentTerm"
	keyVoteTerm     = "LastVoteTerm"
	keyVotedFor     = "LastVoteCand"
	maxStableValues = 16 // entries in ballotData.Stable
)

// openBallot reads the ballot file in dir. It creates a new file only if dir has neither a log nor a snapshot: if it
// has, this node has lost the record of its votes, and the store counts as damaged.
func openBallot(dir, node, cluster string, fatal func(error)) (*ballot, error) {
	b := &ballot{
		path: filepath.Join(dir, ballotFile), fatal: fatal,
		wake: make(chan struct{}, 1), closing: make(chan struct{}), done: make(chan struct{}),
	}
	file, err := os.Open(b.path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		for _, name := range []string{journalFile, "snapshots"} {
			if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
				return nil, fmt.Errorf("%s is missing beside %s: %w", b.path, name, ErrDamaged)
			}
		}
		b.data = ballotData{Node: node, Cluster: cluster, Stable: map[string][]byte{}}
		if err := b.save(); err != nil {
			return nil, err
		}
	case err != nil:
		return nil, err
	default:
		raw, err := io.ReadAll(io.LimitReader(file, maxBallot+1))
		if err = errors.Join(err, file.Close()); err != nil {
			return nil, err
		}
		if b.data, err = parseBallot(raw); err != nil {
			return nil, fmt.Errorf("%s: %w: %w", b.path, err, ErrDamaged)
		}
		if b.data.Node != node || b.data.Cluster != cluster {
			return nil, fmt.Errorf("%s belongs to node %q of cluster %q, this is node %q of cluster %q (was an SD card copied, or the host renamed?): %w",
				b.path, b.data.Node, b.data.Cluster, node, cluster, ErrDamaged)
		}
	}
	b.pendingLast = b.data.Last
	go b.saveInBackground()
	return b, nil
}

// parseBallot verifies the header and the checksum of a ballot file, and decodes its content.
func parseBallot(raw []byte) (ballotData, error) {
	var data ballotData
	if len(raw) > maxBallot {
		return data, fmt.Errorf("it has more than %d bytes", maxBallot)
	}
	header, body, ok := bytes.Cut(raw, []byte("\n"))
	if !ok || !bytes.HasPrefix(header, []byte(ballotHeader)) {
		return data, errors.New("it does not begin like a ballot of relevo")
	}
	if string(header[len(ballotHeader):]) != checksum(body) {
		return data, errors.New("its checksum is wrong")
	}
	if err := decodeStrictly(body, &data); err != nil {
		return data, err
	}
	if data.Stable == nil || len(data.Stable) > maxStableValues {
		return data, fmt.Errorf("%d values, at most %d are expected", len(data.Stable), maxStableValues)
	}
	for _, key := range []string{keyTerm, keyVoteTerm} {
		if value := data.Stable[key]; value != nil && len(value) != 8 {
			return data, fmt.Errorf("%s has %d bytes", key, len(value))
		}
	}
	return data, nil
}

func checksum(body []byte) string { return fmt.Sprintf("%08x", crc32.Checksum(body, castagnoli)) }

// save replaces the ballot file with b.data, behind a header with its checksum. The caller holds mu or is the only
// user.
func (b *ballot) save() error {
	body, err := json.Marshal(b.data)
	if err != nil {
		return err
	}
	raw := append([]byte(ballotHeader+checksum(body)+"\n"), body...)
	return replaceFile(filepath.Join(filepath.Dir(b.path), ballotSpare), b.path, raw)
}

// Set stores one of raft's values.
func (b *ballot) Set(key, val []byte) error { return b.put(string(key), bytes.Clone(val)) }

// SetUint64 stores one of raft's numbers.
func (b *ballot) SetUint64(key []byte, val uint64) error {
	return b.put(string(key), encodeUint64(val))
}

// put stores a value. raft panics when it cannot store its term, which would end the whole agent. So a write of the
// term is retried until it succeeds, or reported through fatal. Meanwhile raft is blocked, and this node answers no
// voter.
func (b *ballot) put(key string, val []byte) error {
	for {
		err := b.tryPut(key, val)
		switch {
		case err == nil || key != keyTerm:
			return err
		case b.awaitDisk != nil:
			b.awaitDisk(err)
		default:
			b.fatal(err)
			runtime.Goexit() // ends raft's goroutine alone; its deferred calls clean up
		}
	}
}

// tryPut stores a value with at most one write. If the write fails, the values in memory stay as they were.
func (b *ballot) tryPut(key string, val []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if key == keyVoteTerm {
		// raft stores the term of a vote, then the candidate's name, and votes only then. Both
		// are written together: that saves a write to the SD card, and there is never half a
		// vote.
		b.stagedVoteTerm = val
		return nil
	}
	if old, ok := b.data.Stable[key]; ok && bytes.Equal(old, val) && b.stagedVoteTerm == nil {
		return nil // at each start raft sets the present term again
	}
	previous := b.data.Stable
	b.data.Stable = make(map[string][]byte, len(previous)+2)
	maps.Copy(b.data.Stable, previous)
	b.data.Stable[key] = val
	if key == keyVotedFor && b.stagedVoteTerm != nil {
		b.data.Stable[keyVoteTerm] = b.stagedVoteTerm
		b.stagedVoteTerm = nil
	}
	err := b.save()
	if err == nil {
		return nil
	}
	b.data.Stable = previous
	return fmt.Errorf("this node cannot promise its vote, %s cannot be written: %w", b.path, err)
}

// Get returns one of raft's values, empty if there is none.
func (b *ballot) Get(key []byte) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return bytes.Clone(b.data.Stable[string(key)]), nil
}

// GetUint64 returns one of raft's numbers, 0 if there is none.
func (b *ballot) GetUint64(key []byte) (uint64, error) {
	raw, err := b.Get(key)
	if err != nil || len(raw) == 0 {
		return 0, err
	}
	if len(raw) != 8 {
		return 0, fmt.Errorf("%s: %s is not a number", b.path, key)
	}
	return decodeUint64(raw), nil
}

// logBounds returns what the ballot file records about the raft log, to detect lost entries at the next start: the log
// must reach the index last, and a snapshot must reach the index floor, because the entries up to it were dropped.
func (b *ballot) logBounds() (last, floor uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.data.Last, b.data.Floor
}

// noteAppended records that the log now reaches the index last. It does not wait for the disk, which would cost each
// append three fsyncs instead of one. The index is written a moment later. After a power cut in between, the check of
// the log at the next start covers one entry less.
func (b *ballot) noteAppended(last uint64) {
	b.mu.Lock()
	b.pendingLast = last
	b.mu.Unlock()
	wait.Wake(b.wake)
}

// noteRemoval must be called before entries are removed from the log, and waits for the disk. It records that the log
// reaches only to the index last (0 = it is empty), and that a snapshot covers the entries up to floor.
func (b *ballot) noteRemoval(last, floor uint64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.data
	b.data.Last = min(b.data.Last, last)
	b.data.Floor = max(b.data.Floor, floor)
	if err := b.save(); err != nil {
		b.data = old
		return fmt.Errorf("writing %s: %w", b.path, err)
	}
	b.pendingLast = last
	return nil
}

// saveInBackground writes the last index of the log after appends, until Close. One write may cover several appends.
func (b *ballot) saveInBackground() {
	defer close(b.done)
	for {
		select {
		case <-b.wake:
			// Ignore errors: they only weaken the check at the next start. The next write that
			// matters fails as well, and reports it.
			_ = b.savePendingLast()
		case <-b.closing:
			return
		}
	}
}

// savePendingLast writes the index that [ballot.noteAppended] has recorded, unless the file has it already.
func (b *ballot) savePendingLast() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pendingLast == b.data.Last {
		return nil
	}
	old := b.data.Last
	b.data.Last = b.pendingLast
	err := b.save()
	if err != nil {
		b.data.Last = old
	}
	return err
}

// Close ends the background goroutine, and writes the last index of the log.
func (b *ballot) Close() error {
	close(b.closing)
	<-b.done
	return b.savePendingLast()
}
