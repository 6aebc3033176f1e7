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

// etcd writes each change to its log before it acknowledges it, and to its database up to a tenth of a second
// later. So the newest changes of an etcd that was killed are in its log alone.
//
// The log consists of files with records: the length, and a message with a type, a checksum of all data so
// far, and the data. A length has the number of bytes of padding in its highest byte.

// Types of records.
const (
	recordEntry = 2
	recordCRC   = 4 // the checksum with which this file continues that of the one before
)

// maxRecord limits one record. etcd's own limit of a request is 1.5 MiB, unless it is told otherwise.
const maxRecord = 64 << 20

// fields calls f with each field of a protobuf message. A number is in n, anything else in b.
func fields(msg []byte, f func(num protowire.Number, n uint64, b []byte)) error {
	for len(msg) > 0 {
		num, typ, n := protowire.ConsumeTag(msg)
		if n < 0 {
			return protowire.ParseError(n)
		}
		msg = msg[n:]
		switch typ {
		case protowire.VarintType:
			v, n := protowire.ConsumeVarint(msg)
			if n < 0 {
				return protowire.ParseError(n)
			}
			f(num, v, nil)
			msg = msg[n:]
		case protowire.BytesType:
			b, n := protowire.ConsumeBytes(msg)
			if n < 0 {
				return protowire.ParseError(n)
			}
			f(num, 0, b)
			msg = msg[n:]
		default:
			n := protowire.ConsumeFieldValue(num, typ, msg)
			if n < 0 {
				return protowire.ParseError(n)
			}
			msg = msg[n:]
		}
	}
	return nil
}

// logEntry is an entry of the log.
type logEntry struct {
	term, index uint64 // of etcd's raft
	request     []byte // nil if the entry changes the membership
}

func logFiles(dir string) ([]string, error) { return filepath.Glob(filepath.Join(dir, "*.wal")) }

// readLog returns the entries in the log after an index, in their order. It ends at a record that was not
// written whole: nobody was told that it succeeded.
func readLog(dir string, after uint64) (entries []logEntry, err error) {
	files, err := logFiles(dir)
	if err != nil {
		return nil, err
	}
	slices.Sort(files) // each is named after its number and its first index
	first := 0
	for i, path := range files {
		var number, index uint64
		if _, err := fmt.Sscanf(strings.TrimSuffix(filepath.Base(path), ".wal"), "%x-%x", &number, &index); err != nil {
			return nil, fmt.Errorf("the log of etcd has a file %s: %w", path, err)
		}
		if index <= after+1 {
			first = i
		}
	}
	next := after + 1
	for _, path := range files[first:] {
		err := readLogFile(path, func(e logEntry) {
			if e.index < next && e.index > after { // a new leader overwrote what was not agreed on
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

// readLogFile calls f with each entry of a file.
func readLogFile(path string, f func(logEntry)) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	in := bufio.NewReaderSize(file, 64<<10)
	var sum uint32
	for {
		var head [8]byte
		if _, err := io.ReadFull(in, head[:]); err != nil {
			return ended(err)
		}
		length := binary.LittleEndian.Uint64(head[:])
		size, pad := length&(1<<56-1), 0
		if length>>63 != 0 {
			pad = int(length >> 56 & 7)
		}
		if size == 0 || size > maxRecord { // the rest of the file is prepared for later records, or torn
			return nil
		}
		record := make([]byte, int(size)+pad)
		if _, err := io.ReadFull(in, record); err != nil {
			return ended(err)
		}
		var typ, crc uint64
		var data []byte
		if fields(record[:size], func(num protowire.Number, n uint64, b []byte) {
			switch num {
			case 1:
				typ = n
			case 2:
				crc = n
			case 3:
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
		var e logEntry
		err := fields(data, func(num protowire.Number, n uint64, b []byte) {
			switch num {
			case 1:
				kind = n
			case 2:
				e.term = n
			case 3:
				e.index = n
			case 4:
				e.request = b
			}
		})
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		if kind != 0 {
			e.request = nil
		}
		f(e)
	}
}

// ended returns nil if a read met the end of a file.
func ended(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}
