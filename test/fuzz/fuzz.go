package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// fuzzer names a `func Fuzz…(f *testing.F)`.
type fuzzer struct{ dir, name string }

// watched lists the libraries whose coverage guides a fuzzer, beside its own package: those that
// parse. `go test -fuzz` instruments everything, down to TLS, and reads a megabyte of counters
// after each input; this is five to fifty times as fast.
var watched = []string{"encoding/...", "compress/bzip2", "crypto/x509", "net/netip", "go.yaml.in/yaml/v3"}

// fuzz runs every fuzzer whose directory and name (agent/cluster/peer/FuzzToken) match the pattern, one on
// each processor at a time.
func fuzz(pattern string, each time.Duration) error {
	match, err := regexp.Compile(pattern)
	if err != nil {
		return fmt.Errorf("RUN= chooses fuzzers by a regular expression: %w", err)
	}
	cache, err1 := exec.Command("go", "env", "GOCACHE").Output()
	all, err2 := fuzzers(match)
	bins, err3 := os.MkdirTemp("", "relevo-fuzz-")
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	defer os.RemoveAll(bins)
	inputs := filepath.Join(strings.TrimSpace(string(cache)), "fuzz", module)
	runs, err := readHistory(filepath.Join(inputs, "runs.tsv"))
	if err := errors.Join(err, os.MkdirAll(inputs, 0o755)); err != nil {
		return err
	}
	// The fuzzers that ran least come first, so that an interrupted run is useful, too.
	slices.SortStableFunc(all, func(x, y fuzzer) int { return cmp.Compare(runs.of[x], runs.of[y]) })
	built := map[string]func() error{} // by directory, once each
	for _, f := range all {
		if built[f.dir] == nil {
			built[f.dir] = sync.OnceValue(func() error { return buildFuzzers(f.dir, binOf(bins, f.dir)) })
		}
	}
	var mu sync.Mutex
	var total int64
	var failed []error
	next := make(chan fuzzer)
	var wg sync.WaitGroup
	for range runtime.NumCPU() {
		wg.Go(func() {
			for f := range next {
				err := built[f.dir]()
				var done result
				if err == nil {
					done, err = f.run(binOf(bins, f.dir), filepath.Join(inputs, f.dir), each)
				}
				mu.Lock()
				total += done.executions
				if err == nil {
					err = runs.add(f, each, done.executions)
				}
				if err != nil {
					failed = append(failed, fmt.Errorf("%s in %s: %w", f.name, f.dir, err))
					fmt.Printf("FAIL  %-18s %s\n", f.name, f.dir)
				} else {
					fmt.Printf("ok    %-18s %-22s %12s executions, %5d inputs that differ, %5.1f min in all\n", f.name, f.dir, groupDigits(done.executions), done.inputs, runs.of[f].Minutes())
				}
				mu.Unlock()
			}
		})
	}
	for _, f := range all {
		next <- f
	}
	close(next)
	wg.Wait()
	fmt.Printf("      %d fuzzers, %s executions\n", len(all), groupDigits(total))
	if len(all) == 0 {
		return fmt.Errorf("no fuzzer is called %s", pattern)
	}
	return errors.Join(failed...)
}

const module = "relevo.dev/relevo"

func binOf(bins, dir string) string {
	return filepath.Join(bins, strings.ReplaceAll(dir, "/", "_")+".test")
}

var fuzzFunc = regexp.MustCompile(`(?m)^func (Fuzz\w+)\(f \*testing\.F\)`)

// fuzzers returns the fuzzers of the project, in the order of their directories.
func fuzzers(match *regexp.Regexp) (all []fuzzer, err error) {
	files, err := exec.Command("git", "ls-files", "*_test.go").Output()
	if err != nil {
		return nil, fmt.Errorf("list the project's tests with git: %w", err)
	}
	for file := range strings.Lines(string(files)) {
		file = strings.TrimSpace(file)
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for _, m := range fuzzFunc.FindAllSubmatch(text, -1) {
			if f := (fuzzer{filepath.Dir(file), string(m[1])}); match.MatchString(f.dir + "/" + f.name) {
				all = append(all, f)
			}
		}
	}
	return all, nil
}

func buildFuzzers(dir, bin string) error {
	argv := []string{"test", "-c", "-o", bin}
	for _, p := range append([]string{module + "/" + dir}, watched...) {
		argv = append(argv, "-gcflags="+p+"=-d=libfuzzer")
	}
	if out, err := exec.Command("go", append(argv, "./"+dir)...).CombinedOutput(); err != nil {
		return fmt.Errorf("build its tests: %w\n%s", err, out)
	}
	return nil
}

type result struct {
	executions int64
	inputs     int // inputs that reached code which no other input did
}

var progress = regexp.MustCompile(`execs: (\d+) .*\(total: (\d+)\)`)

// run runs the fuzzer. It goes on from the inputs of earlier runs, which it shares with
// `go test -fuzz`.
func (f fuzzer) run(bin, cache string, each time.Duration) (result, error) {
	// A new input is minimized in a few tries. Go's default of a minute would spend a short run on
	// its first one or two inputs.
	cmd := exec.Command(bin, "-test.run", "^$", "-test.fuzz", "^"+f.name+"$", "-test.fuzztime", each.String(),
		"-test.fuzzminimizetime", "20x", "-test.parallel", "1", "-test.fuzzcachedir", cache)
	cmd.Dir = f.dir
	// The fuzzer and its worker process take turns, so one processor is enough.
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=400")
	out, err := cmd.CombinedOutput()
	var done result
	if m := progress.FindAllSubmatch(out, -1); m != nil {
		last := m[len(m)-1]
		done.executions, _ = strconv.ParseInt(string(last[1]), 10, 64)
		done.inputs, _ = strconv.Atoi(string(last[2]))
	}
	if err != nil {
		return done, fmt.Errorf("%w\n%s", err, withoutProgress(out))
	}
	if done.executions == 0 {
		return done, fmt.Errorf("it did not try anything:\n%s", withoutProgress(out))
	}
	return done, nil
}

// history has how long each fuzzer has run on this machine. Its file has a line for each run, and
// is in the cache with the inputs, so both are lost together.
type history struct {
	path string
	of   map[fuzzer]time.Duration
}

func readHistory(path string) (history, error) {
	p := history{path, map[fuzzer]time.Duration{}}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err != nil {
		return p, fmt.Errorf("read how long the fuzzers have run: %w", err)
	}
	n := 0
	for line := range strings.Lines(string(text)) {
		n++
		f := strings.Split(strings.TrimSpace(line), "\t")
		if len(f) != 5 {
			return p, fmt.Errorf("%s:%d: there are %d columns, not 5 (when, folder, fuzzer, how long, executions): remove the line", path, n, len(f))
		}
		d, err := time.ParseDuration(f[3])
		if err != nil {
			return p, fmt.Errorf("%s:%d: how long it ran: %w; remove the line", path, n, err)
		}
		p.of[fuzzer{f[1], f[2]}] += d
	}
	return p, nil
}

// add records a run without a finding.
func (p history) add(f fuzzer, d time.Duration, executions int64) error {
	p.of[f] += d
	w, err := os.OpenFile(p.path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("note how long it ran: %w", err)
	}
	_, err = fmt.Fprintf(w, "%s\t%s\t%s\t%v\t%d\n", time.Now().UTC().Format(time.RFC3339), f.dir, f.name, d, executions)
	return errors.Join(err, w.Close())
}

// withoutProgress returns the output without the lines about progress.
func withoutProgress(out []byte) string {
	var b strings.Builder
	for l := range strings.Lines(string(out)) {
		if !strings.HasPrefix(l, "fuzz: elapsed") {
			b.WriteString(l)
		}
	}
	return b.String()
}

// groupDigits formats 1234567 as "1 234 567".
func groupDigits(n int64) string {
	s := strconv.FormatInt(n, 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + " " + s[i:]
	}
	return s
}
