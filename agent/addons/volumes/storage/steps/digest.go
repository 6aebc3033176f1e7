package steps

import (
	"context"
	"errors"
	"path/filepath"
	"strconv"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

var errChanged = errors.New("the data is not that of the copy")

// digest returns a checksum of the content of set-aside data, or else of the newest generation. If the metadata
// already differs from args.Copy, it fails without reading the files.
// The master compares two such checksums to learn whether set-aside data equals a stored copy.
func (t *task) digest(ctx context.Context) (any, error) {
	dir, sum, err := t.digestSource(ctx)
	if err != nil {
		return nil, err
	}
	if t.args.Copy == nil || t.args.Copy.Sum != sum {
		return nil, errChanged
	}
	content, err := mirror.Digest(ctx, dir)
	return strconv.FormatUint(content, 16), err
}

// digestSource returns the directory that digest reads, and the checksum of its metadata.
func (t *task) digestSource(ctx context.Context) (dir, sum string, err error) {
	if t.args.Aside != "" {
		dir = filepath.Join(t.dir, t.args.Aside)
		summary, err := mirror.Measure(ctx, dir)
		// Until the first copy after a move, the only copy is the data that this host's was made from.
		var last activation
		if readJSON(t.activationPath(), &last) == nil && last.Sum == sumOf(summary) && t.args.Copy != nil && last.Copy.Sum == t.args.Copy.Sum {
			return dir, last.Copy.Sum, err
		}
		return dir, sumOf(summary), err
	}
	gen, err := t.pinNewest(ctx)
	if err != nil {
		return "", "", err
	}
	return gen.dataDir(), gen.Sum, nil
}
