package release

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health/storage"
)

// Source has the files of one release.
type Source interface {
	// Open returns a file from an offset on, or from its beginning. The error is [fs.ErrNotExist] if there is none.
	Open(ctx context.Context, name string, offset int64) (File, error)
	String() string
}

// File is the content of a file from Offset on.
type File struct {
	io.ReadCloser
	Offset int64
	Size   int64 // of the whole file; 0 = not known
}

// Progress is told how far a transfer is.
type Progress interface {
	Note(text string)
	Count(done, total int64)
}

const (
	maxSums = 64 << 10
	maxFile = 2 << 30 // the images of 2026 have 0.7 GB without compression
	// reserve is what a transfer leaves free: relevo's votes and the datastore may lie on the same card.
	reserve = 200 << 20

	stallLimit = time.Minute
	maxTries   = 5 // in a row without a new byte
)

func isPermanent(err error) bool { return wait.IsPermanent(err) || errors.Is(err, fs.ErrNotExist) }

// retry repeats try while it gets further, and a few times when it does not.
func retry(ctx context.Context, try func() (further bool, err error)) error {
	for failures := 0; ; failures++ {
		further, err := try()
		if further {
			failures = 0
		}
		if err == nil || isPermanent(err) || failures == maxTries-1 || !wait.For(ctx, time.Second<<failures/2) {
			return err
		}
	}
}

func readSums(ctx context.Context, src Source, arch Arch) (text []byte, sums map[string]string, err error) {
	ctx, cancel := context.WithTimeout(ctx, stallLimit)
	defer cancel()
	err = retry(ctx, func() (bool, error) {
		f, err := src.Open(ctx, arch.Sums(), 0)
		if err != nil {
			return false, err
		}
		defer f.Close()
		text, err = io.ReadAll(io.LimitReader(f, maxSums))
		return false, err
	})
	if err != nil {
		return nil, nil, describeSourceError(src, arch, arch.Sums(), err)
	}
	if sums, err = parseSums(arch.Sums(), text); err == nil && sums[arch.Program()] == "" {
		err = fmt.Errorf("%s has no sum for %s: it may be that of another architecture", arch.Sums(), arch.Program())
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", src, err)
	}
	return text, sums, nil
}

func describeSourceError(src Source, arch Arch, name string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s has no %s, which hosts with %s need: check the version, or get the files with `relevo deploy k3s --download-to FOLDER --arch %[3]s`", src, name, arch)
	}
	return fmt.Errorf("get %s from %s: %w", name, src, err)
}

// Check makes sure that a source has the program for an architecture, and reports whether it has the images.
func Check(ctx context.Context, src Source, arch Arch) (images bool, err error) {
	_, sums, err := readSums(ctx, src, arch)
	if err != nil {
		return false, err
	}
	has := func(name string) error {
		f, err := src.Open(ctx, name, 0)
		if err == nil {
			f.Close()
		}
		return err
	}
	if err := has(arch.Program()); isPermanent(err) { // Fetch gets over the others
		return false, describeSourceError(src, arch, arch.Program(), err)
	}
	return slices.ContainsFunc(arch.Images(), func(name string) bool { return sums[name] != "" && !isPermanent(has(name)) }), nil
}

// Fetch brings the sums, the program and, if the source has them, the images into dir. It goes on where an earlier
// transfer broke, and leaves what is right.
func Fetch(ctx context.Context, src Source, arch Arch, dir string, p Progress) error {
	text, sums, err := readSums(ctx, src, arch)
	if err != nil {
		return err
	}
	if err = os.MkdirAll(dir, 0o755); err == nil {
		err = durable.Replace(filepath.Join(dir, arch.Sums()), text, 0o644)
	}
	if err != nil {
		return permanentWriteError(dir, err)
	}
	if err := fetch(ctx, src, filepath.Join(dir, arch.Program()), sums[arch.Program()], p); err != nil {
		return describeSourceError(src, arch, arch.Program(), err)
	}
	for _, name := range arch.Images() {
		if sums[name] == "" {
			continue
		}
		if err := fetch(ctx, src, filepath.Join(dir, name), sums[name], p); err == nil {
			break
		} else if !errors.Is(err, fs.ErrNotExist) {
			return describeSourceError(src, arch, name, err)
		}
	}
	return nil
}

func permanentWriteError(dir string, err error) error {
	// The bare cause lacks the names of temporary files, and is never taken for a file that the source lacks.
	if cause, ok := errors.AsType[syscall.Errno](err); ok {
		return wait.Permanent(fmt.Errorf("write to %s: %v: make room there, or check that disk", dir, cause))
	}
	return wait.Permanent(err)
}

// hasSum reports whether a file is there with a sum.
func hasSum(path, sum string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	h := sha256.New()
	_, err = io.Copy(h, f)
	return err == nil && hex.EncodeToString(h.Sum(nil)) == sum
}

func fetch(ctx context.Context, src Source, path, sum string, p Progress) error {
	p.Note(filepath.Base(path))
	p.Count(0, 0)
	if hasSum(path, sum) {
		return nil
	}
	_ = os.Remove(path) // if it is there, it is wrong
	part := path + ".part"
	for again := true; !hasSum(part, sum); again = false {
		pieces := false
		err := retry(ctx, func() (bool, error) {
			from, to, err := resumeDownload(ctx, src, filepath.Base(path), part, p)
			pieces = pieces || from > 0
			return to > from, err
		})
		if err != nil {
			return err
		}
		if hasSum(part, sum) {
			break
		}
		// A file from several transfers may have a piece that a power cut has torn.
		if os.Remove(part); !again || !pieces {
			return errors.New("its checksum is not the one of the release, so it is not used: it is damaged there, or of another version or architecture; replace it")
		}
	}
	if err := errors.Join(durable.Sync(part), durable.Rename(part, path)); err != nil {
		return permanentWriteError(filepath.Dir(path), err)
	}
	return nil
}

// resumeDownload adds to the file part what it lacks. It returns how long that was before, and how far it got.
func resumeDownload(ctx context.Context, src Source, name, part string, p Progress) (from, to int64, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(stallLimit, func() { cancel(fmt.Errorf("nothing has arrived for %v", stallLimit)) })
	defer stall.Stop()
	if info, err := os.Stat(part); err == nil {
		from = info.Size()
	}
	in, err := src.Open(ctx, name, from)
	if err != nil {
		return from, 0, err
	}
	defer in.Close()
	dir := filepath.Dir(part)
	out, err := os.OpenFile(part, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err == nil {
		defer out.Close()
		err = out.Truncate(in.Offset)
	}
	if err != nil {
		return from, 0, permanentWriteError(dir, err)
	}
	buffer := make([]byte, 256<<10)
	for to = in.Offset; ; {
		n, err := in.Read(buffer)
		stall.Reset(stallLimit)
		if err := checkRoom(dir, max(in.Size, to+int64(n)), to); err != nil {
			return from, to, err
		}
		if _, err := out.Write(buffer[:n]); err != nil {
			return from, to, permanentWriteError(dir, err)
		}
		to += int64(n)
		p.Count(to, in.Size)
		switch {
		case ctx.Err() != nil:
			return from, to, context.Cause(ctx)
		case err == io.EOF && to >= in.Size:
			return from, to, nil
		case err != nil:
			return from, to, fmt.Errorf("the transfer broke after %d MB: %w", to/1e6, err)
		}
	}
}

func checkRoom(dir string, size, there int64) error {
	if size > maxFile {
		return wait.Permanent(fmt.Errorf("it has more than %d GiB, which no file of k3s has", maxFile>>30))
	}
	if free := Free(dir); free-(size-there) < reserve {
		return wait.Permanent(fmt.Errorf("%s has %d MB free, and %d are needed: make room there", dir, free/1e6, (size-there+reserve)/1e6+1))
	}
	return nil
}

// Free returns the free bytes of the file system on which a directory lies or would lie.
func Free(dir string) int64 {
	free, _, err := storage.Space(dir)
	if err != nil && dir != filepath.Dir(dir) {
		return Free(filepath.Dir(dir))
	}
	return int64(free)
}
