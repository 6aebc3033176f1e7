package hosts

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// Binaries has the paths of the control plane's programs.
type Binaries struct{ Kine, APIServer string }

// program is one that has to be built. All are static, so that they run on hosts with any C library.
type program struct {
	module, name string
	pkg          string // "." = the module's own
	cgo          string
	args         []string
}

// BuildKube builds kine (test/kine) and kube-apiserver (test/kube) into .cache/ of the repository,
// and returns their paths. The first build takes ten minutes on two cores. Progress goes to out.
func BuildKube(ctx context.Context, out io.Writer) (Binaries, error) {
	paths, err := buildPrograms(ctx, out,
		// kine needs cgo for SQLite, which k3s uses as well.
		program{"test/kine", "kine", ".", "1", []string{"-tags=sqlite_omit_load_extension,netgo,osusergo",
			`-ldflags=-s -w -linkmode external -extldflags "-static"`}},
		program{"test/kube", "kube-apiserver", ".", "0", []string{"-ldflags=-s -w"}})
	if err != nil {
		return Binaries{}, err
	}
	return Binaries{paths[0], paths[1]}, nil
}

// buildPrograms builds programs into .cache/ of the repository, and returns their paths. A build is
// repeated only when go.mod, go.sum, main.go, its arguments or the Go version change.
func buildPrograms(ctx context.Context, out io.Writer, programs ...program) (paths []string, err error) {
	root, err := repoRoot()
	if err != nil {
		return nil, err
	}
	if err := EnsureCompiler(ctx, out); err != nil {
		return nil, err
	}
	version, err := exec.CommandContext(ctx, "go", "env", "GOVERSION").Output()
	if err != nil {
		return nil, fmt.Errorf("ask go for its version: %w", err)
	}
	cache := filepath.Join(root, ".cache")
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return nil, fmt.Errorf("make the folder for the built programs: %w", err)
	}
	unlock, err := lock(ctx, filepath.Join(cache, programs[0].name+".lock"))
	if err != nil {
		return nil, err
	}
	defer unlock()
	for _, p := range programs {
		dir := filepath.Join(root, p.module)
		h := sha256.New()
		fmt.Fprintf(h, "%s\n%s\n%s\n", version, p.cgo, p.args)
		files := []string{"go.mod", "go.sum"}
		if p.pkg == "." {
			files = append(files, "main.go")
		}
		for _, f := range files {
			text, err := os.ReadFile(filepath.Join(dir, f))
			if err != nil {
				return nil, fmt.Errorf("build %s: %w", p.name, err)
			}
			h.Write(text)
		}
		to := filepath.Join(cache, p.name+"-"+hex.EncodeToString(h.Sum(nil)[:6]), p.name)
		paths = append(paths, to)
		if _, err := os.Stat(to); err == nil {
			continue
		}
		if err := p.build(ctx, out, dir, to); err != nil {
			return nil, err
		}
	}
	return paths, nil
}

// kubeLayer returns a folder in the cache with the programs below usr/local/bin, for use as an
// overlay's lower layer.
func kubeLayer(ctx context.Context, out io.Writer, cache string) (string, error) {
	bin, err := BuildKube(ctx, out)
	if err != nil {
		return "", err
	}
	sum := sha256.Sum256([]byte(filepath.Base(filepath.Dir(bin.Kine)) + filepath.Base(filepath.Dir(bin.APIServer))))
	layer := filepath.Join(cache, "kube-"+hex.EncodeToString(sum[:6]))
	unlock, err := lock(ctx, filepath.Join(cache, "base.lock"))
	if err != nil {
		return "", err
	}
	defer unlock()
	if _, err := os.Stat(layer); err == nil {
		return layer, nil
	}
	const copy = `set -e; rm -rf "$1.tmp"; mkdir -p "$1.tmp/usr/local/bin"; cp "$2" "$3" "$1.tmp/usr/local/bin/"; chmod 755 "$1.tmp"/usr/local/bin/*; mv "$1.tmp" "$1"`
	if text, err := exec.CommandContext(ctx, "sh", "-c", copy, "sh", layer, bin.Kine, bin.APIServer).CombinedOutput(); err != nil {
		return "", fmt.Errorf("put the programs of the control plane into %s: %w: %s", layer, err, text)
	}
	return layer, nil
}

func (p program) build(ctx context.Context, out io.Writer, dir, to string) error {
	name := p.name
	fmt.Fprintf(out, "building %s from %s (minutes, once)\n", name, dir)
	start := time.Now()
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return fmt.Errorf("build %s: %w", name, err)
	}
	tmp := filepath.Join(filepath.Dir(to), name+".tmp")
	c := exec.CommandContext(ctx, "go", append(append([]string{"build", "-trimpath"}, p.args...), "-o", tmp, p.pkg)...)
	c.Dir = dir
	c.Env = append(os.Environ(), "CGO_ENABLED="+p.cgo, "GOWORK=off", "GOOS=", "GOARCH=")
	if text, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s in %s: %w\n%s", name, dir, err, lastLines(string(text), 20))
	}
	if err := os.Rename(tmp, to); err != nil {
		return fmt.Errorf("build %s: %w", name, err)
	}
	fmt.Fprintf(out, "built %s after %.0f s\n", name, time.Since(start).Seconds())
	return nil
}

// repoRoot returns the folder with relevo's go.mod: the working directory or one above it.
func repoRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; ; dir = filepath.Dir(dir) {
		mod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
		if err == nil && strings.HasPrefix(string(mod), "module relevo.dev/relevo\n") {
			return dir, nil
		}
		if dir == filepath.Dir(dir) {
			return "", errors.New("find the source of relevo: no go.mod of module relevo.dev/relevo here or above; run it inside the repository")
		}
	}
}
