package mirror

import (
	"bufio"
	"compress/gzip"
	"errors"
	"io"
	"os"
)

// gzipMagic begins a compressed batch, and is no kind of record. The batches of older releases are not compressed.
const gzipMagic = 0x1f

// logWriter writes the file of a batch: its records and then a kindPass, compressed to spare the card.
type logWriter struct {
	*gzip.Writer
	file *bufio.Writer
}

// newLogWriter begins a batch in an empty file.
func newLogWriter(f *os.File) *logWriter {
	file := bufio.NewWriterSize(f, chunkSize)
	compressor, _ := gzip.NewWriterLevel(file, gzip.BestSpeed) // The level is valid.
	return &logWriter{Writer: compressor, file: file}
}

// end marks the end of the batch, and writes all that is buffered.
func (w *logWriter) end() error {
	return errors.Join(record{kind: kindPass}.writeTo(w), w.Close(), w.file.Flush())
}

// eachRecord reads a batch, up to the record that ends it.
func eachRecord(batch string, use func(record) error) error {
	f, err := os.Open(batch)
	if err != nil {
		return err
	}
	defer f.Close()
	file := bufio.NewReaderSize(f, chunkSize)
	var in io.Reader = file
	if first, err := file.Peek(1); err == nil && first[0] == gzipMagic {
		if in, err = gzip.NewReader(file); err != nil {
			return pathError("read the undo log", batch, err)
		}
	}
	for {
		rec, err := readRecord(in)
		if err != nil {
			return pathError("read the undo log", batch, err)
		}
		if rec.kind == kindPass { // The end of the batch.
			return nil
		}
		if err := use(rec); err != nil {
			return err
		}
	}
}
