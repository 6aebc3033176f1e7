package mirror

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// After a live pass that took longer than quickPass, so much has changed that another one shortens the pause.
	quickPass     = time.Second
	maxLivePasses = 4
	// pausedBuffer is how much may change in the last pass before the pause has to wait for the network.
	pausedBuffer = 32 << 20
	// maxCachedSums limits the checksums that are kept between passes to 32 MB.
	maxCachedSums = 4 << 20
)

// ErrTorn means that the source changed during the last pass.
var ErrTorn = errors.New("changed during the pause")

// ErrConnection means that the other end of a transfer has gone. That end knows why.
var ErrConnection = errors.New("the transfer broke off")

// Pauser stops those who write to a source.
type Pauser interface {
	// Pause returns when none of them runs.
	Pause(ctx context.Context) error
	// Resume lets them continue. It fails if the pause has not held until now. read has the paths of the files that
	// were read in it, by inode number.
	Resume(read map[uint64]string) error
}

// Sent describes the source as the mirror has it.
type Sent struct {
	Summary
	// Settled means that no file can change without changing Version. One that was written through mmap a moment ago can.
	Settled bool
	// Token names the state of the mirror, also an inconsistent one; 0 = the transfer has not reached its end.
	Token uint64
}

// Source describes the sending end of a transfer.
type Source struct {
	Dir string
	// MountID identifies this host's boot and the mounts of Dir. It is part of each stamp, the hash of metadata by which
	// an unchanged entry is skipped, and of the tracker's token. So all content is compared under a new one.
	MountID string
	Pauser  Pauser  // nil = nothing may write to Dir
	Tracker Tracker // nil = each changed file is read in full
	// Recheck has files that are compared in full once, whatever their stamps and the tracker say.
	Recheck []string
}

// fileSums holds the checksums of a file as the receiver has it.
type fileSums struct {
	block int
	sums  []uint64
}

type sender struct {
	ctx     context.Context
	dir     string
	mountID string
	conn    io.Writer
	in      *bufio.Reader
	out     []byte

	tracker Tracker
	recheck []string // what is left of [Source.Recheck]
	canMove bool     // the receiver knows kindMove

	// An entry that last changed before flushedAt is settled: any later write changes its stamp. Flushing write-protects
	// all mapped pages, so that holds for mmap, too.
	flushedAt time.Time
	pausedAt  time.Time // zero = the source is in use

	last, pass *pass
}

// pass holds what one walk through the source has found.
type pass struct {
	Sent
	stamps     []uint64 // of the settled entries that the receiver has; sorted at the end
	sums       map[string]fileSums
	cachedSums int
	firstName  map[Inode]string // of files with several
	resent     map[Inode]bool
	dirty      map[string]bool // open directories whose attributes have to be sent
	read       map[uint64]string
	torn       string // an entry that changed during the pause
	landmarks  []landmark
	sizeBefore map[string]int64 // Size when each open directory was entered
	moved      map[string]bool  // both paths of each rename; nothing is known of the mirror below them
}

// newSender reads the first record of the receiver, which has the receipt of the transfer before.
func newSender(ctx context.Context, conn io.ReadWriter, source Source) (*sender, error) {
	s := &sender{
		ctx:     ctx,
		dir:     source.Dir,
		mountID: source.MountID,
		tracker: source.Tracker,
		recheck: slices.Clone(source.Recheck),
		conn:    conn,
		in:      bufio.NewReader(conn),
	}
	if s.tracker == nil {
		s.tracker = untracked{}
	}
	first, err := s.receive(kindStamps)
	if err != nil {
		return nil, err
	}
	known := decodeReceipt(first.data)
	s.canMove = first.number == flagSet
	s.pass = &pass{stamps: known.stamps, landmarks: known.landmarks}
	s.tracker.Begin(s.maskToken(known.token))
	return s, nil
}

// maskToken converts between a tracker's token and that of a receipt, which is valid only under one [Source.MountID]:
// no trace shows the cached writes that a file system loses with its disk.
func (s *sender) maskToken(token uint64) uint64 {
	if token == 0 {
		return 0
	}
	return token ^ hashOf(s.mountID)
}

// Send makes the mirror at the other end of conn equal to the source.
func Send(ctx context.Context, conn io.ReadWriter, source Source) (Sent, error) {
	s, err := newSender(ctx, conn, source)
	if err != nil {
		return Sent{}, err
	}
	if err := s.livePasses(); err != nil {
		return Sent{}, err
	}
	inconsistent, err := s.pausedPass(source.Pauser)
	if err != nil {
		return Sent{}, err
	}
	// The stamps are valid after a failed pause, too. They keep the next attempt short.
	s.pass.Token = rand.Uint64() | 1
	next := receipt{stamps: s.pass.stamps, token: s.maskToken(s.pass.Token), landmarks: s.pass.landmarks}
	end := record{kind: kindStamps, data: next.encode()}
	if inconsistent == nil {
		end.number = flagSet // The mirror is consistent.
	}
	s.out = end.appendTo(s.out)
	// This sends the buffer s.out, and waits until the receiver confirms that all is on its disk.
	if _, err := s.receive(kindPass); err != nil {
		return Sent{}, err
	}
	return s.pass.Sent, inconsistent
}

// livePasses sends the changes while the source is in use. It repeats that until a pass is quick, or hardly faster
// than the one before, so that little is left for the pause.
func (s *sender) livePasses() error {
	var previous time.Duration
	for n := 1; ; n++ {
		begin := time.Now()
		// Passes detect changes by a file's change time, which a write through mmap updates only if the page was clean.
		// The sync cleans all pages, so any later write gives its file a change time of flushedAt or later.
		s.flushedAt = awaitClockTick()
		if err := SyncFileSystem(s.dir); err != nil {
			return err
		}
		if err := s.sendPass(); err != nil {
			return err
		}
		if err := s.flushBuffer(); err != nil {
			return err
		}
		took := time.Since(begin)
		hardlyFaster := n > 1 && took > previous*3/4
		if took < quickPass || n == maxLivePasses || hardlyFaster {
			return nil
		}
		previous = took
	}
}

// pausedPass pauses the writers, and sends the last changes. inconsistent tells why the result is not a snapshot: the
// pause failed, or an entry changed in it. err is a failure of the transfer.
func (s *sender) pausedPass(p Pauser) (inconsistent, err error) {
	if p != nil {
		if err := p.Pause(s.ctx); err != nil {
			return err, nil
		}
	}
	s.pausedAt = awaitClockTick() // sendPass notes an entry that changes from now on in s.pass.torn.
	err = s.sendPass()
	if p != nil {
		// Resume also after a failed pass. It checks that the pause has held for the files that were read.
		inconsistent = p.Resume(s.pass.read)
	}
	if inconsistent == nil && s.pass.torn != "" {
		inconsistent = fmt.Errorf("%s %w", filepath.Join(s.dir, s.pass.torn), ErrTorn)
	}
	return inconsistent, err
}

// paused reports whether the last pass has begun, during which nothing may write to the source.
func (s *sender) paused() bool { return !s.pausedAt.IsZero() }

// kernelTime reads a clock that dates files.
func kernelTime(clock int32) time.Time {
	var ts unix.Timespec
	_ = unix.ClockGettime(clock, &ts) // It fails only for an unknown clock.
	return time.Unix(ts.Unix())
}

// awaitClockTick returns a time that separates past writes from future ones: past writes have an earlier change time,
// and future ones do not. The kernel dates files by the coarse clock, which lags the precise clock by a few
// milliseconds. So awaitClockTick waits until the coarse clock has passed the precise time of the call.
func awaitClockTick() time.Time {
	begin := kernelTime(unix.CLOCK_REALTIME)
	for {
		now := kernelTime(unix.CLOCK_REALTIME_COARSE)
		if now.After(begin) || begin.Sub(now) > time.Second { // or the clock was set back
			return now
		}
		_ = unix.Nanosleep(&unix.Timespec{Nsec: 1e6}, nil) // An early end only repeats the loop.
	}
}

// changedSince reports whether an entry has changed between a time and now. A change time in the future is an old
// one, from before the clock was set back.
func changedSince(e *Entry, since time.Time) bool {
	changed := time.Unix(e.Stat.Ctim.Unix())
	return !changed.Before(since) && !changed.After(kernelTime(unix.CLOCK_REALTIME))
}

// sendPass walks through the source once, and sends what has changed since the last pass.
func (s *sender) sendPass() error {
	s.last = s.pass
	s.pass = &pass{
		Settled:    true, // until an entry turns out to have changed too recently
		sums:       map[string]fileSums{},
		firstName:  map[Inode]string{},
		resent:     map[Inode]bool{},
		dirty:      map[string]bool{},
		read:       map[uint64]string{},
		sizeBefore: map[string]int64{},
		moved:      map[string]bool{},
	}
	if s.canMove && !s.paused() { // A move waits for the receiver's disk.
		if err := s.sendMoves(); err != nil {
			return err
		}
	}
	if err := Walk(s.ctx, s.dir+"/", s.sendIfChanged, s.finishDir); err != nil {
		return err
	}
	// The next pass searches these hashes of metadata, to skip the unchanged entries.
	slices.Sort(s.pass.stamps)
	s.pass.trimLandmarks()
	s.tracker.EndPass()
	return s.send(record{kind: kindPass})
}

// sendIfChanged handles one entry of a pass, which is one walk through the source. It computes the entry's stamp, a
// hash of its path and inode metadata. s.last.stamps has the stamps of what the receiver got from the previous pass or
// transfer. An entry whose stamp is among them is unchanged, and is skipped; any other is sent.
func (s *sender) sendIfChanged(e *Entry) error {
	p := s.pass
	// A file with several hard links is sent under the first name found. Its other names are sent as links to that name.
	firstName := ""
	hardLinked := e.IsFile() && e.Stat.Nlink > 1
	if hardLinked {
		firstName = p.firstName[e.Inode()]
	}
	stamp := s.stampOf(e, firstName)
	if e.IsDir() {
		p.sizeBefore[e.Path] = p.Size
	} else {
		p.noteLandmark(e, e.Stat.Blocks*statBlockSize)
	}
	extraLink := firstName != ""
	p.add(e, extraLink) // Count it in the summary of the tree.
	_, receiverHasIt := slices.BinarySearch(s.last.stamps, stamp)
	receiverHasIt = receiverHasIt && !p.resent[e.Inode()] // The other names of a file that was sent again have to be linked again.
	if hasAncestor(p.moved, e.Path) {
		receiverHasIt = false
		delete(s.last.sums, e.Path)
	}
	receiverHasIt = receiverHasIt && !s.tracker.Written(e.Path) && !slices.Contains(s.recheck, e.Path)
	if receiverHasIt {
		s.tracker.Skipped(e.Path)
		s.cacheSums(e.Path, s.last.sums[e.Path]) // Its block checksums still hold.
	} else if err := s.sendEntry(e, firstName); err != nil {
		return err
	}
	// For the file's other names, remember the name to link to, and whether the file was sent. Sending can give the
	// receiver's file a new inode, while its other names keep the old one.
	if hardLinked && !extraLink {
		p.firstName[e.Inode()] = e.Path
		p.resent[e.Inode()] = !receiverHasIt
	}
	s.keepStampIfSettled(e, stamp)
	return nil
}

// stampOf returns the stamp of an entry. firstName is the path under which the same file was already sent, or "".
func (s *sender) stampOf(e *Entry, firstName string) uint64 {
	stamp := hashOf(s.mountID, int64(e.stamp()))
	if e.IsFile() && e.Stat.Nlink > 1 {
		return hashOf(firstName, int64(stamp)) // A link has to be sent again when its target is another name.
	}
	return stamp
}

// keepStampIfSettled stores an entry's stamp (a hash of its metadata), by which the next pass skips the entry if it is
// unchanged. That is safe only if the entry is settled, meaning that any further write will update its change time.
// With mmap, only the first write to a page after a sync does so. An entry that has changed since the last sync
// (s.flushedAt) is therefore not settled: its stamp is left out, and the next pass sends it again.
func (s *sender) keepStampIfSettled(e *Entry, stamp uint64) {
	p := s.pass
	since := s.flushedAt
	if e.Stat.Ctim.Nsec == 0 { // Some file systems keep whole seconds.
		since = since.Add(-2 * time.Second)
	}
	if !changedSince(e, since) {
		p.stamps = append(p.stamps, stamp)
	} else if !e.IsDir() { // A directory cannot be written through mmap.
		// Tell the caller of Send that unchanged metadata does not prove unchanged content for this tree.
		p.Settled = false
	}
}

// finishDir sends the attributes of a directory after its entries, if it or one of them was sent.
func (s *sender) finishDir(e *Entry) error {
	s.noteIfTorn(e)
	s.pass.noteLandmark(e, s.pass.Size-s.pass.sizeBefore[e.Path])
	delete(s.pass.sizeBefore, e.Path)
	if !s.pass.dirty[e.Path] {
		return nil
	}
	delete(s.pass.dirty, e.Path)
	attrs, err := e.Attrs()
	if err != nil {
		return err
	}
	return s.send(record{kind: kindAttrs, path: e.Path, data: attrs.encode()})
}

// noteIfTorn remembers the first entry that has changed during the pause, which makes the copy inconsistent.
func (s *sender) noteIfTorn(e *Entry) {
	if s.paused() && s.pass.torn == "" && (changedSince(e, s.pausedAt) || !e.unchanged()) {
		s.pass.torn = e.Path
	}
}

// sendEntry sends a directory, file or link. firstName is the path under which the same file was already sent, or "".
func (s *sender) sendEntry(e *Entry, firstName string) error {
	defer s.noteIfTorn(e)
	// Changing an entry disturbs the time of its directory in the mirror. finishDir sends the attributes of each dirty
	// directory afterwards.
	s.pass.dirty[filepath.Dir(e.Path)] = true
	switch {
	case e.IsDir():
		s.pass.dirty[e.Path] = true
		return s.send(record{kind: kindDir, path: e.Path, data: []byte(strings.Join(e.names, "\x00"))})
	case firstName != "":
		return s.send(record{kind: kindLink, path: e.Path, data: []byte(firstName)})
	case e.IsFile():
		return s.sendFile(e)
	}
	target, err := e.Target() // Only symbolic links are left.
	if err != nil {
		return err
	}
	return s.send(record{kind: kindSymlink, path: e.Path, data: append(e.symlinkAttrs().encode(), target...)})
}

// send buffers a record, and flushes a full buffer. During the pause the buffer is larger, so that the writers do not
// wait for the network.
func (s *sender) send(r record) error {
	s.out = r.appendTo(s.out)
	if len(s.out) < chunkSize || (s.paused() && len(s.out) < pausedBuffer) {
		return nil
	}
	return s.flushBuffer()
}

// flushBuffer writes the buffered records to the connection.
func (s *sender) flushBuffer() error {
	if len(s.out) == 0 {
		return nil
	}
	_, err := s.conn.Write(s.out)
	s.out = s.out[:0]
	return connectionError(err)
}

// receive flushes the buffered records, and reads the receiver's response, which must be of the kind want.
func (s *sender) receive(want kind) (record, error) {
	if err := s.flushBuffer(); err != nil {
		return record{}, err
	}
	r, err := expect(s.in, want)
	return r, connectionError(err)
}

// connectionError marks an I/O error as [ErrConnection]. It returns nil and [ErrDamaged] as they are.
func connectionError(err error) error {
	if err == nil || errors.Is(err, ErrDamaged) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrConnection, err)
}
