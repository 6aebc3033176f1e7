package durable

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// ErrTooLarge reports that a file has more bytes than the reader takes.
var ErrTooLarge = errors.New("it is larger than the limit")

// ReadBounded reads a file of at most limit bytes. It reads little of one that is larger, and
// returns [ErrTooLarge].
func ReadBounded(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err == nil && int64(len(b)) > limit {
		err = fmt.Errorf("read %s: %w of %d bytes", path, ErrTooLarge, limit)
	}
	if err != nil {
		return nil, err
	}
	return b, nil
}
