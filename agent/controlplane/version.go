package controlplane

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	semver "k8s.io/apimachinery/pkg/util/version"
)

// Program is a program that a unit of the control plane runs.
type Program struct {
	Name    string `json:"name"` // the name of its file: k3s, kube-apiserver, kine
	Path    string `json:"path"`
	Version string `json:"version,omitempty"` // as the program reports it; "" = unknown
}

// versionPrefix holds the programs that may be run with --version, and how their answer begins.
// Others are not run: nobody knows what they would do.
var versionPrefix = map[string]string{"k3s": "k3s version ", "kube-apiserver": "Kubernetes ", "kine": "kine version "}

var versionPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^v\d+\.\d+\.\d+[-+.\w]*`) })

// versionLimit limits how long a program may take to report its version. k3s is large and may
// lie on an SD card; it does not unpack itself for this.
const versionLimit = time.Minute

// versions asks programs for their version, once for each change of their file.
type versions struct {
	run func(ctx context.Context, path string) ([]byte, error) // nil = the program itself runs

	mu    sync.Mutex
	known map[string]answer
}

type answer struct {
	dev, ino     uint64
	size         int64
	mtime, ctime int64
	version      string
	err          error
}

// of returns a program with its version. An error tells why the program cannot run here at all.
// A program that runs but does not report a version has "".
func (v *versions) of(ctx context.Context, path string) (Program, error) {
	p := Program{Name: filepath.Base(path), Path: path}
	st, err := os.Stat(path)
	if err != nil {
		return p, errors.New("there is no program " + path)
	}
	sys, ok := st.Sys().(*syscall.Stat_t)
	if !st.Mode().IsRegular() || st.Mode()&0o111 == 0 || !ok {
		return p, fmt.Errorf("%s is not an executable file (%v)", path, st.Mode())
	}
	begins, is := versionPrefix[p.Name]
	if !is {
		return p, nil
	}
	now := answer{dev: uint64(sys.Dev), ino: sys.Ino, size: st.Size(), mtime: sys.Mtim.Nano(), ctime: sys.Ctim.Nano()}
	v.mu.Lock()
	was := v.known[path]
	v.mu.Unlock()
	p.Version = was.version
	if now.dev == was.dev && now.ino == was.ino && now.size == was.size && now.mtime == was.mtime && now.ctime == was.ctime {
		return p, was.err
	}
	now.version, now.err = v.ask(ctx, path, begins)
	if p.Version = now.version; ctx.Err() != nil {
		return p, now.err // the caller gave up, which says nothing about the program
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.known == nil {
		v.known = map[string]answer{}
	}
	v.known[path] = now
	return p, now.err
}

func (v *versions) ask(ctx context.Context, path, begins string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, versionLimit)
	defer cancel()
	run := v.run
	if run == nil {
		run = runVersion
	}
	out, err := run(ctx, path)
	if err != nil {
		return "", fmt.Errorf("`%s --version` fails: %w", path, err)
	}
	if says, is := strings.CutPrefix(string(out), begins); is {
		version := versionPattern().FindString(says)
		if _, ok := parseVersion(version); ok {
			return version, nil
		}
	}
	return "", nil // somebody's own build
}

func runVersion(ctx context.Context, path string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, path, "--version")
	cmd.WaitDelay = time.Second
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/"}
	var out, why limitedBuffer
	cmd.Stdout, cmd.Stderr = &out, &why
	err := cmd.Run()
	if reason, _, _ := strings.Cut(string(why.text), "\n"); err != nil && reason != "" {
		err = fmt.Errorf("%w: %q", err, reason) // k3s reports a configuration that it cannot read
	}
	return out.text, err
}

// limitedBuffer keeps the first 4 KiB that are written to it.
type limitedBuffer struct{ text []byte }

func (l *limitedBuffer) Write(p []byte) (int, error) {
	l.text = append(l.text, p[:min(len(p), 4096-len(l.text))]...)
	return len(p), nil
}

// release is a version that can be compared.
type release struct {
	*semver.Version
	build int // the 2 in v1.34.1+k3s2; 0 = there is none
}

// parseVersion reads a version such as v1.34.1+k3s1. It rejects v0.0.0, which an unmarked build
// reports.
func parseVersion(s string) (r release, ok bool) {
	v, err := semver.Parse(s)
	if err != nil || !strings.HasPrefix(s, "v") || v.Major() == 0 && v.Minor() == 0 {
		return r, false
	}
	r.Version = v
	if n, is := strings.CutPrefix(v.BuildMetadata(), "k3s"); is {
		r.build, _ = strconv.Atoi(n) // +k3s-24fc436e is somebody's own build
	}
	return r, true
}

// olderThan compares every part of a version. In semantic versions the part after the plus has
// no order. k3s numbers its releases of one Kubernetes release there, and each may bring
// another kine.
func (r release) olderThan(o release) bool {
	if !r.EqualTo(o.Version) {
		return r.LessThan(o.Version)
	}
	return r.build < o.build && r.build > 0
}

// ProgramsAnd describes the versions of this host's programs, and those of another host where
// they differ: "kine v0.17.5 on both, kube-apiserver v1.37.1 here and v1.37.2 on n1".
func (f Facts) ProgramsAnd(node string, theirs Facts) string {
	name := func(v string) string {
		if _, known := parseVersion(v); !known {
			return "of an unknown version"
		}
		return v
	}
	var out []string
	for _, p := range f.Programs {
		if v := theirs.version(p.Name); v != p.Version {
			out = append(out, fmt.Sprintf("%s %s here and %s on %s", p.Name, name(p.Version), name(v), node))
		} else {
			out = append(out, p.Name+" "+name(p.Version)+" on both")
		}
	}
	return strings.Join(out, ", ")
}

// Skew compares the programs of this host with those of the master, whose API server runs as
// master.Running.
//
// A host that is older in any part of a version must not take over. kine changes what it writes
// even between patch releases (0.17 has rows that 0.16.4 cannot read), and each release of k3s
// brings its own kine. A newer host may take over within Kubernetes' version skew policy: an
// API server is never downgraded, and does not skip a minor version on its way up.
//
// So an upgrade begins with the programs of the standbys. It is enough to replace their files:
// a kubelet must not be newer than its API server, and one that was not restarted still has its
// old version.
func Skew(own, master Facts) []Obstacle {
	var out []Obstacle
	for _, p := range own.Programs {
		theirs := master.Running
		if _, ok := parseVersion(theirs); !ok || p.Name == "kine" {
			theirs = master.version(p.Name)
		}
		a, ok := parseVersion(p.Version)
		b, known := parseVersion(theirs)
		if !ok || !known || master.version(p.Name) == "" {
			continue
		}
		here := fmt.Sprintf("%s %s here, %s on the master", p.Name, p.Version, theirs)
		see := ""
		if p.Name == "k3s" {
			see = " (docs/k3s.md, Upgrade)"
		}
		switch {
		case a.olderThan(b):
			out = append(out, Obstacle{Blocks: true, What: here + ": an older one must not take over a newer one's data",
				Do: fmt.Sprintf("put %s %s in place here%s", p.Name, theirs, see)})
		case p.Name != "kine" && (a.Major() != b.Major() || a.Minor() > b.Minor()+1):
			out = append(out, Obstacle{Blocks: true, What: here + ": an upgrade must not skip a minor version",
				Do: fmt.Sprintf("put %s v%d.%d in place here first%s", p.Name, b.Major(), b.Minor()+1, see)})
		case b.olderThan(a):
			out = append(out, Obstacle{What: here + ": a failover to this host is an upgrade, and no older version can take over after it",
				Do: fmt.Sprintf("put %s %s in place on the other standbys, without a restart; then run `sudo relevo switchover`, and upgrade the old master last%s", p.Name, p.Version, see)})
		}
	}
	return out
}
