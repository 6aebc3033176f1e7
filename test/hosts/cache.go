package hosts

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"time"
)

// Cached returns a directory of the cache, which fill has filled once on this machine. It exists whole or not at all.
// The key covers the Go toolchain, the calling function, and all that it uses of its own package. The name has to cover
// the rest: that function's arguments, and what it reads at run time.
func Cached(ctx context.Context, out io.Writer, name string, fill func(dir string) error) (string, error) {
	cache, err := cacheDir()
	if err != nil {
		return "", err
	}
	pc, _, _, _ := runtime.Caller(1)
	code, err := codeDigest(runtime.FuncForPC(pc).Name())
	if err != nil {
		return "", fmt.Errorf("read the code that makes %s: %w", name, err)
	}
	name += "-" + digest(code, runtime.Version())
	dir := filepath.Join(cache, name)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	unlock, err := lock(ctx, dir+".lock")
	if err != nil {
		return "", err
	}
	defer unlock()
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	fmt.Fprintf(out, "making %s (once)\n", dir)
	start, tmp := time.Now(), dir+".new"
	if err := errors.Join(os.RemoveAll(tmp), os.Mkdir(tmp, 0o755)); err != nil {
		return "", err
	}
	if err := fill(tmp); err != nil {
		return "", fmt.Errorf("make %s: %w", name, err)
	}
	fmt.Fprintf(out, "made %s in %.0f s\n", name, time.Since(start).Seconds())
	return dir, os.Rename(tmp, dir)
}

// digest returns a short name for the things that a directory of the cache is made of.
func digest(parts ...any) string {
	sum := sha256.Sum256(fmt.Appendln(nil, parts...))
	return hex.EncodeToString(sum[:6])
}

// filesDigest returns a digest of the files in a directory of the repository.
func filesDigest(dir string) (string, error) {
	root, err := repoRoot()
	if err != nil {
		return "", err
	}
	entries, err := os.ReadDir(filepath.Join(root, dir))
	if err != nil {
		return "", err
	}
	var parts []any
	for _, e := range entries {
		if e.IsDir() {
			continue
		}
		text, err := os.ReadFile(filepath.Join(root, dir, e.Name()))
		if err != nil {
			return "", err
		}
		parts = append(parts, e.Name(), string(text))
	}
	return digest(parts...), nil
}
