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

// versionPrefix holds the programs that may be run with --version, and how their output begins. Other programs are
// never run, since their reaction to that flag is unknown.
var versionPrefix = map[string]string{"k3s": "k3s version ", "kube-apiserver": "Kubernetes ", "kine": "kine version "}

var versionPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^v\d+\.\d+\.\d+[-+.\w]*`) })

// versionTimeout limits how long a program may take to report its version. k3s is large and may
// lie on an SD card; it does not unpack itself for this.
const versionTimeout = time.Minute

// versionCache asks programs for their version, once for each change of their file.
type versionCache struct {
	run func(ctx context.Context, path string) ([]byte, error) // set by tests; nil = the real program is run

	mu      sync.Mutex
	results map[string]versionResult
}

// versionResult is what a program answered to --version.
type versionResult struct {
	file    fileStamp // of the program when it was asked
	version string
	err     error
}

// fileStamp changes whenever a file is replaced or modified.
type fileStamp struct {
	dev, ino     uint64
	size         int64
	mtime, ctime int64
}

// program returns the program at path with its version, which is "" if the program reports none. An error tells why the
// program cannot run on this host at all.
func (v *versionCache) program(ctx context.Context, path string) (Program, error) {
	program := Program{Name: filepath.Base(path), Path: path}
	info, err := os.Stat(path)
	if err != nil {
		return program, errors.New("there is no program " + path)
	}
	sys, ok := info.Sys().(*syscall.Stat_t)
	if !info.Mode().IsRegular() || info.Mode()&0o111 == 0 || !ok {
		return program, fmt.Errorf("%s is not an executable file (%v)", path, info.Mode())
	}
	prefix, mayRun := versionPrefix[program.Name]
	if !mayRun {
		return program, nil
	}
	result := versionResult{file: fileStamp{
		dev:   uint64(sys.Dev),
		ino:   sys.Ino,
		size:  info.Size(),
		mtime: sys.Mtim.Nano(),
		ctime: sys.Ctim.Nano(),
	}}
	v.mu.Lock()
	cached := v.results[path]
	v.mu.Unlock()
	program.Version = cached.version
	if result.file == cached.file {
		return program, cached.err
	}
	result.version, result.err = v.askVersion(ctx, path, prefix)
	program.Version = result.version
	if ctx.Err() != nil {
		return program, result.err // not cached: the caller gave up, which says nothing about the program
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.results == nil {
		v.results = map[string]versionResult{}
	}
	v.results[path] = result
	return program, result.err
}

// askVersion runs a program with --version, and returns the version that follows prefix in its output. It returns ""
// without an error if the output has no valid version.
func (v *versionCache) askVersion(ctx context.Context, path, prefix string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	run := v.run
	if run == nil {
		run = runVersion
	}
	out, err := run(ctx, path)
	if err != nil {
		return "", fmt.Errorf("`%s --version` fails: %w", path, err)
	}
	if rest, found := strings.CutPrefix(string(out), prefix); found {
		version := versionPattern().FindString(rest)
		if _, ok := parseVersion(version); ok {
			return version, nil
		}
	}
	return "", nil // a custom build
}

// runVersion runs a program with --version and returns its stdout. The error includes the first line of its stderr.
func runVersion(ctx context.Context, path string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, path, "--version")
	cmd.WaitDelay = time.Second
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/"}
	var stdout, stderr limitedBuffer
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	err := cmd.Run()
	if reason, _, _ := strings.Cut(string(stderr.text), "\n"); err != nil && reason != "" {
		err = fmt.Errorf("%w: %q", err, reason) // k3s reports a configuration that it cannot read
	}
	return stdout.text, err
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

// parseVersion reads a version such as v1.34.1+k3s1. It rejects v0.0.0, which a build without a version reports.
func parseVersion(text string) (r release, ok bool) {
	version, err := semver.Parse(text)
	if err != nil || !strings.HasPrefix(text, "v") || (version.Major() == 0 && version.Minor() == 0) {
		return r, false
	}
	r.Version = version
	if number, isK3s := strings.CutPrefix(version.BuildMetadata(), "k3s"); isK3s {
		r.build, _ = strconv.Atoi(number) // a custom build such as +k3s-24fc436e has no number
	}
	return r, true
}

// olderThan reports whether r is older than other. Unlike semantic versioning, it also orders the part after the plus:
// k3s numbers its releases of one Kubernetes version there, and each may bring another kine.
func (r release) olderThan(other release) bool {
	if !r.EqualTo(other.Version) {
		return r.LessThan(other.Version)
	}
	return r.build < other.build && r.build > 0
}

// DescribeVersions describes the versions of this host's programs, and, where they differ, those of the host called
// node, whose facts are nodeFacts: "kine v0.17.5 on both, kube-apiserver v1.37.1 here and v1.37.2 on n1".
func (f Facts) DescribeVersions(node string, nodeFacts Facts) string {
	orUnknown := func(version string) string {
		if _, known := parseVersion(version); !known {
			return "of an unknown version"
		}
		return version
	}
	var out []string
	for _, p := range f.Programs {
		if version := nodeFacts.programVersion(p.Name); version != p.Version {
			out = append(out, fmt.Sprintf("%s %s here and %s on %s", p.Name, orUnknown(p.Version), orUnknown(version), node))
		} else {
			out = append(out, p.Name+" "+orUnknown(p.Version)+" on both")
		}
	}
	return strings.Join(out, ", ")
}

// Skew compares the versions of this host's programs with the master's. It prefers the version
// that the master's API server runs, master.Running, to that of the file on the master's disk.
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
	for _, program := range own.Programs {
		masterText := master.Running
		if _, valid := parseVersion(masterText); !valid || program.Name == "kine" { // Running is the API server's version
			masterText = master.programVersion(program.Name)
		}
		ownVersion, ownKnown := parseVersion(program.Version)
		masterVersion, masterKnown := parseVersion(masterText)
		if !ownKnown || !masterKnown || master.programVersion(program.Name) == "" {
			continue
		}
		versionsText := fmt.Sprintf("%s %s here, %s on the master", program.Name, program.Version, masterText)
		docsHint := ""
		if program.Name == "k3s" {
			docsHint = " (docs/k3s.md, Upgrade)"
		}
		switch {
		case ownVersion.olderThan(masterVersion):
			out = append(out, Obstacle{Blocks: true, What: versionsText + ": an older one must not take over a newer one's data",
				Do: fmt.Sprintf("put %s %s in place here%s", program.Name, masterText, docsHint)})
		case program.Name != "kine" && (ownVersion.Major() != masterVersion.Major() || ownVersion.Minor() > masterVersion.Minor()+1):
			out = append(out, Obstacle{Blocks: true, What: versionsText + ": an upgrade must not skip a minor version",
				Do: fmt.Sprintf("put %s v%d.%d in place here first%s", program.Name, masterVersion.Major(), masterVersion.Minor()+1, docsHint)})
		case masterVersion.olderThan(ownVersion):
			out = append(out, Obstacle{What: versionsText + ": a failover to this host is an upgrade, and no older version can take over after it",
				Do: fmt.Sprintf("put %s %s in place on the other standbys, without a restart; then run `sudo relevo switchover`, and upgrade the old master last%s", program.Name, program.Version, docsHint)})
		}
	}
	return out
}
