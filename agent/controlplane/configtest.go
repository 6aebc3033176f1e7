package controlplane

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/controlplane/k3s"
)

// configTests lets k3s check its own configuration. `k3s server --help` reads the files, all
// flags and the environment, reports what it does not accept, and starts nothing. It runs once
// for each change of the program or of the configuration.
type configTests struct {
	run func(ctx context.Context, path string, args, env []string) (output string, err error)

	mu           sync.Mutex
	known        map[string]configTest // by unit
	innerVersion string                // the path and the version of the inner program that was checked last
}

type configTest struct {
	input    string // describes the program and the configuration
	findings []Obstacle
}

// configTestLimit allows for a program of more than 60 MB on an SD card.
const configTestLimit = 30 * time.Second

// of tests the configuration of a unit. It runs only k3s: nobody knows what another program
// would do.
func (r *configTests) of(ctx context.Context, unit string, p Program, s *k3s.Settings) []Obstacle {
	st, err := os.Stat(p.Path)
	if err != nil || p.Name != "k3s" || s.Command() == "" {
		return nil
	}
	input := fmt.Sprintf("%s %s %d %v %x", p.Path, p.Version, st.Size(), st.ModTime(), s.Digest())
	r.mu.Lock()
	was := r.known[unit]
	r.mu.Unlock()
	if was.input == input {
		return was.findings
	}
	ctx, cancel := context.WithTimeout(ctx, configTestLimit)
	defer cancel()
	args, env := s.CommandLine("--help")
	text, err := r.try(ctx, r.inner(ctx, p, s), args, env)
	if ctx.Err() != nil {
		return nil // the test did not finish
	}
	findings := findingsIn(unit, text, err != nil, s.From)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.known == nil {
		r.known = map[string]configTest{}
	}
	r.known[unit] = configTest{input, findings}
	return findings
}

// inner returns the program that a released k3s unpacks and then becomes. The outer program
// answers --help by itself, without reading the files. After an upgrade the unpacked program is
// still the old one until k3s has started once. That one may know fewer settings, so it is not
// used.
func (r *configTests) inner(ctx context.Context, p Program, s *k3s.Settings) string {
	path := filepath.Join(s.Dir(), "data/current/bin/k3s-"+s.Command()) // its name selects the command
	file, err := filepath.EvalSymlinks(path)
	if err != nil || p.Version == "" {
		return p.Path
	}
	r.mu.Lock()
	known := r.innerVersion == file+" "+p.Version // server and agent are one file, in a new directory for each release
	r.mu.Unlock()
	if known {
		return path
	}
	if output, err := r.try(ctx, path, []string{"--version"}, nil); err != nil || !strings.Contains(output, " version "+p.Version+" ") {
		return p.Path
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.innerVersion = file + " " + p.Version
	return path
}

// try runs the program and returns what it prints.
func (r *configTests) try(ctx context.Context, path string, args, env []string) (string, error) {
	if r.run != nil {
		return r.run(ctx, path, args, env)
	}
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.WaitDelay = time.Second
	cmd.Env = append([]string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/"}, env...)
	cmd.Dir = "/"
	var out, log limitedBuffer
	cmd.Stdout, cmd.Stderr = &out, &log
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		return "", nil // it cannot run here, which versions reports
	}
	return string(out.text) + "\n" + string(log.text), err
}

var unknownFlagPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`Unknown flag -*([\w-]{1,60}) found in config.yaml, skipping`)
})

// findingsIn reads the output of k3s. place tells where a setting is.
func findingsIn(unit, text string, failed bool, place func(flag string) string) (out []Obstacle) {
	if why := k3s.FatalMessage(text); failed && why != "" {
		return []Obstacle{{Blocks: true, What: fmt.Sprintf("%s would not start. k3s says: %.400s", unit, why), Do: "correct its configuration: `systemctl cat " + unit + "` shows its arguments and files"}}
	}
	for _, m := range unknownFlagPattern().FindAllStringSubmatch(text, 8) {
		out = append(out, Obstacle{What: unit + ": k3s does not know the setting " + m[1] + " (" + place(m[1]) + "), and ignores it", Do: "correct the name in the configuration file, or remove the line"})
	}
	return out
}
