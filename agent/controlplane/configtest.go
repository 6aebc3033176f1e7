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

	mu              sync.Mutex
	results         map[string]configTest // the last result, by unit
	verifiedProgram string                // the path and the version of the unpacked program that was verified last
}

// configTest is the cached result of one test.
type configTest struct {
	input    string // identifies the program and the configuration that were tested
	findings []Obstacle
}

// configTestTimeout is long enough to load a program of more than 60 MB from an SD card.
const configTestTimeout = 30 * time.Second

// check lets k3s test the configuration of a unit, and returns what k3s objects to. The result is cached until the
// program or its settings change. Other programs are never run, since their reaction to --help is unknown.
func (c *configTests) check(ctx context.Context, unit string, program Program, settings *k3s.Settings) []Obstacle {
	info, err := os.Stat(program.Path)
	if err != nil || program.Name != "k3s" || settings.Command() == "" {
		return nil
	}
	input := fmt.Sprintf("%s %s %d %v %x", program.Path, program.Version, info.Size(), info.ModTime(), settings.Digest())
	c.mu.Lock()
	cached := c.results[unit]
	c.mu.Unlock()
	if cached.input == input {
		return cached.findings
	}
	ctx, cancel := context.WithTimeout(ctx, configTestTimeout)
	defer cancel()
	args, env := settings.CommandLine("--help")
	output, err := c.runProgram(ctx, c.programToTest(ctx, program, settings), args, env)
	if ctx.Err() != nil {
		return nil // the test did not finish
	}
	findings := obstaclesInOutput(unit, output, err != nil, settings.From)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.results == nil {
		c.results = map[string]configTest{}
	}
	c.results[unit] = configTest{input: input, findings: findings}
	return findings
}

// programToTest returns the path of the program that reads the configuration. A released k3s is a launcher that unpacks
// the real program and executes it, and the launcher answers --help by itself, without reading the files. So the
// unpacked program is returned if it has the launcher's version, and else the launcher. The versions differ after an
// upgrade until k3s has started once, and the old program may know fewer settings.
func (c *configTests) programToTest(ctx context.Context, program Program, settings *k3s.Settings) string {
	path := filepath.Join(settings.Dir(), "data/current/bin/k3s-"+settings.Command()) // its name selects the command
	file, err := filepath.EvalSymlinks(path)
	if err != nil || program.Version == "" {
		return program.Path
	}
	c.mu.Lock()
	verified := c.verifiedProgram == file+" "+program.Version // k3s's server and agent are one file, in a new directory for each release
	c.mu.Unlock()
	if verified {
		return path
	}
	if output, err := c.runProgram(ctx, path, []string{"--version"}, nil); err != nil || !strings.Contains(output, " version "+program.Version+" ") {
		return program.Path
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.verifiedProgram = file + " " + program.Version
	return path
}

// runProgram runs a program and returns its stdout and stderr. The error is set only if the program ran and failed.
func (c *configTests) runProgram(ctx context.Context, path string, args, env []string) (string, error) {
	if c.run != nil {
		return c.run(ctx, path, args, env)
	}
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.WaitDelay = time.Second
	cmd.Env = append([]string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/"}, env...)
	cmd.Dir = "/"
	var stdout, stderr limitedBuffer
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		return "", nil // the program cannot run here, which the check of its version reports
	}
	return string(stdout.text) + "\n" + string(stderr.text), err
}

// maxUnknownFlags limits how many unknown settings of a unit are reported.
const maxUnknownFlags = 8

var unknownFlagPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`Unknown flag -*([\w-]{1,60}) found in config.yaml, skipping`)
})

// obstaclesInOutput turns the output of `k3s COMMAND --help` into obstacles: a blocking one if k3s failed with a fatal
// message, and else a warning for each setting that k3s does not know. placeOf returns the file and line of a setting.
func obstaclesInOutput(unit, output string, failed bool, placeOf func(flag string) string) (out []Obstacle) {
	if why := k3s.FatalMessage(output); failed && why != "" {
		return []Obstacle{{Blocks: true, What: fmt.Sprintf("%s would not start. k3s says: %.400s", unit, why), Do: "correct its configuration: `systemctl cat " + unit + "` shows its arguments and files"}}
	}
	for _, match := range unknownFlagPattern().FindAllStringSubmatch(output, maxUnknownFlags) {
		out = append(out, Obstacle{What: unit + ": k3s does not know the setting " + match[1] + " (" + placeOf(match[1]) + "), and ignores it", Do: "correct the name in the configuration file, or remove the line"})
	}
	return out
}
