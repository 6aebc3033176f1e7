package etcd

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// etcd writes each change to its write-ahead log before it acknowledges the change, and to its database up to a tenth
// of a second later. So the newest changes of an etcd that was killed are only in its log.
//
// The log is a series of files with records. Each record is a length, followed by a protobuf message with a type, a
// checksum of all data so far, and the data. The highest byte of the length tells the number of padding bytes.

// Types of records.
const (
	recordEntry = 2
	recordCRC   = 4 // carries the checksum over from the previous file
)

// maxRecordBytes limits the size of one record. By default, etcd limits a request to 1.5 MiB.
const maxRecordBytes = 64 << 20

// logEntry is a raft entry in etcd's write-ahead log.
type logEntry struct {
	term, index uint64 // of etcd's raft
	request     []byte // nil if the entry changes the membership
}

func logFiles(dir string) ([]string, error) { return filepath.Glob(filepath.Join(dir, "*.wal")) }

// readLog returns the log's entries with an index above after, in order. It stops reading a file at a record that was
// not written completely: etcd cannot have acknowledged that one.
func readLog(dir string, after uint64) (entries []logEntry, err error) {
	files, err := logFiles(dir)
	if err != nil {
		return nil, err
	}
	slices.Sort(files) // the names are SEQUENCE-FIRSTINDEX.wal, in hexadecimal
	first := 0         // the last file that begins at or before the first wanted entry
	for i, path := range files {
		var sequence, index uint64
		if _, err := fmt.Sscanf(strings.TrimSuffix(filepath.Base(path), ".wal"), "%x-%x", &sequence, &index); err != nil {
			return nil, fmt.Errorf("the log of etcd has a file %s: %w", path, err)
		}
		if index <= after+1 {
			first = i
		}
	}
	next := after + 1
	for _, path := range files[first:] {
		err := readLogFile(path, func(e logEntry) {
			if e.index < next && e.index > after { // a new leader has overwritten entries that were not committed
				entries = entries[:e.index-after-1]
				next = e.index
			}
			if e.index == next {
				entries = append(entries, e)
				next++
			}
		})
		if err != nil {
			return nil, fmt.Errorf("read the log of etcd: %w", err)
		}
	}
	return entries, nil
}

// readLogFile calls visit with each entry of a log file. A torn record, or one with a wrong checksum, ends the file
// without an error.
func readLogFile(path string, visit func(logEntry)) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	in := bufio.NewReaderSize(file, 64<<10)
	var sum uint32
	for {
		var lengthField [8]byte
		if _, err := io.ReadFull(in, lengthField[:]); err != nil {
			return ignoreEOF(err)
		}
		length := binary.LittleEndian.Uint64(lengthField[:])
		size := length & (1<<56 - 1) // the lower seven bytes
		pad := 0
		if length>>63 != 0 { // the highest bit says that the record is padded
			pad = int(length >> 56 & 7)
		}
		if size == 0 || size > maxRecordBytes { // the rest of the file is preallocated, or the record is torn
			return nil
		}
		record := make([]byte, int(size)+pad)
		if _, err := io.ReadFull(in, record); err != nil {
			return ignoreEOF(err)
		}
		var typ, crc uint64
		var data []byte
		if forEachField(record[:size], func(num protowire.Number, n uint64, b []byte) {
			switch num {
			case recordType:
				typ = n
			case recordChecksum:
				crc = n
			case recordData:
				data = b
			}
		}) != nil {
			return nil
		}
		if typ == recordCRC {
			sum = uint32(crc)
			continue
		}
		if sum = crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), data); sum != uint32(crc) {
			return nil
		}
		if typ != recordEntry {
			continue
		}
		var kind uint64
		var logged logEntry
		err := forEachField(data, func(num protowire.Number, n uint64, b []byte) {
			switch num {
			case raftEntryType:
				kind = n
			case raftEntryTerm:
				logged.term = n
			case raftEntryIndex:
				logged.index = n
			case raftEntryData:
				logged.request = b
			}
		})
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		if kind != raftEntryNormal {
			logged.request = nil
		}
		visit(logged)
	}
}

// ignoreEOF returns nil if err only says that a read met the end of the file, and err otherwise.
func ignoreEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}
