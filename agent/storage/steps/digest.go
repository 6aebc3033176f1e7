package steps

import (
	"context"
	"errors"
	"path/filepath"
	"strconv"

	"relevo.dev/relevo/agent/storage/mirror"
)

var errChanged = errors.New("the data is not that of the copy")

// digest returns a checksum of the content of what was put aside, or else of the newest generation. It reads them only
// if their names and times are those of the given copy. After a power cut that alone proves nothing.
func (t *task) digest(ctx context.Context) (any, error) {
	dir, sum, err := t.toDigest(ctx)
	if err != nil {
		return nil, err
	}
	if t.args.Copy == nil || t.args.Copy.Sum != sum {
		return nil, errChanged
	}
	content, err := mirror.Digest(ctx, dir)
	return strconv.FormatUint(content, 16), err
}

func (t *task) toDigest(ctx context.Context) (dir, sum string, err error) {
	if t.args.Aside != "" {
		dir = filepath.Join(t.dir, t.args.Aside)
		s, err := mirror.Measure(ctx, dir)
		return dir, sumOf(s), err
	}
	g, err := t.pinNewest(ctx)
	if err != nil {
		return "", "", err
	}
	return g.data(), g.Sum, nil
}
