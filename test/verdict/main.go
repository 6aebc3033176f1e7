// Command verdict reads what gotestsum has recorded, and says whether it counts as passed. gotestsum itself takes a
// skipped test for a good one, and knows only one run of `go test`. It also chooses the tests on hosts, and tracks
// when each last passed.
package main

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"relevo.dev/relevo/test/short"
)

func main() {
	list := flag.String("skips", "", "a file with the only tests that may be skipped; without one, all may")
	var p passes
	flag.StringVar(&p.dir, "passes", "", "the folder with the last pass of each test on hosts")
	flag.StringVar(&p.tree, "tree", "", "the Git tree under test; without one, passes are neither saved nor listed")
	save := flag.Bool("save", false, "save the passes of one record, and do not judge")
	partial := flag.Bool("partial", false, "with -save: the tests ran only in part")
	choose := flag.Bool("choose", false, "print the -run of -shard, of -features, or else of .ci/run, and do not judge")
	shard := flag.String("shard", "", "with -choose: the number of a shard")
	features := flag.String("features", "", "with -choose: features, separated by spaces")
	flag.Parse()
	tests, err := readTable(tableFile)
	switch {
	case err != nil:
	case *choose:
		err = tests.choose(os.Stdout, *shard, strings.Fields(*features))
	case *save:
		err = p.save(flag.Arg(0), *partial)
	default:
		p.listOutdated(os.Stdout, tests)
		err = judge(os.Stdout, tests, *list, flag.Args())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "verdict:", err)
		os.Exit(1)
	}
}

// result is the last event of a test in `go test -json`, or of a package if Test is empty.
type result struct {
	Action, Package, Test, Output, OutputType string
	Elapsed                                   float64

	excerpt excerpt
}

func (r result) name() string {
	return strings.TrimSpace(strings.TrimPrefix(r.Package, "relevo.dev/relevo/") + " " + r.Test)
}

// isLeftOut reports whether the test has left itself to another tier.
func (r result) isLeftOut() bool {
	return r.Action == "skip" && strings.HasSuffix(r.Output, short.Reason)
}

// slowTest is the time in seconds from which a test is listed.
const slowTest = 10

// judge prints the slow tests, the skipped and the failed ones, and their numbers. It fails unless the records pass.
func judge(out io.Writer, tests table, skipList string, records []string) error {
	allowed, err := readSkips(skipList)
	if err != nil {
		return err
	}
	var results []result
	for _, path := range records {
		r, err := readRecord(path)
		if err != nil {
			return err
		}
		results = append(results, r...)
	}
	slices.SortStableFunc(results, func(x, y result) int { return cmp.Compare(y.Elapsed, x.Elapsed) })
	count := map[string]int{}
	var skips, failures strings.Builder
	for _, r := range results {
		if r.Test != "" && r.Elapsed >= slowTest && strings.Count(r.Test, "/") <= 1 {
			fmt.Fprintf(out, "%5.0f s  %s\n", r.Elapsed, r.name())
		}
		switch why, listed := allowed[r.name()]; {
		case r.Action == "fail":
			fmt.Fprintf(&failures, "FAILED   %s\n%s", r.name(), strings.Join(r.excerpt.lines, ""))
		case r.Test == "":
			continue
		case r.isLeftOut() && tests.lacksShard(r):
			fmt.Fprintf(&failures, "FAILED   %s is slow, and no shard runs it: write ci+SHARD in %s\n", r.name(), tableFile)
			r.Action = "fail"
		case r.isLeftOut():
			continue
		case r.Action == "skip" && skipList != "" && !listed:
			fmt.Fprintf(&failures, "FAILED   %s was skipped, and is not in %s: %s\n", r.name(), skipList, r.Output)
			r.Action = "fail"
		case r.Action == "skip":
			fmt.Fprintf(&skips, "skipped  %s: %s\n", r.name(), cmp.Or(why, r.Output))
		}
		count[r.Action]++
	}
	fmt.Fprintf(out, "%s%s%d passed, %d failed, %d skipped\n", &skips, &failures, count["pass"], count["fail"], count["skip"])
	if count["fail"] > 0 || count["pass"] == 0 {
		return errors.New("the tests have not passed")
	}
	return nil
}

// readRecord returns the results in a file. The Output of each is its last line, which has the reason of a skip.
// A test or a package that began and did not end has failed.
func readRecord(path string) (results []result, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	running := map[string]result{}
	for in := json.NewDecoder(bytes.NewReader(text)); in.More(); {
		var e result
		if err := in.Decode(&e); err != nil {
			return nil, fmt.Errorf("read %s: %w", path, err)
		}
		r, line := running[e.name()], strings.TrimSpace(e.Output)
		switch e.Action {
		case "start", "run":
			running[e.name()] = result{Action: "fail", Package: e.Package, Test: e.Test}
		case "output":
			if r.Package != "" && !strings.HasPrefix(line, "=== ") && !strings.HasPrefix(line, "--- ") {
				r.Output = line
				r.excerpt.add(e)
				running[e.name()] = r
			}
		case "pass", "fail", "skip":
			e.Output = r.Output
			e.excerpt = r.excerpt
			results = append(results, e)
			delete(running, e.name())
		}
	}
	for _, r := range running {
		results = append(results, r)
	}
	if !slices.ContainsFunc(results, func(r result) bool { return r.Test != "" || r.Action == "fail" }) {
		return nil, fmt.Errorf("%s has no test: does -run match one?", path)
	}
	return results, nil
}

// readSkips reads lines of the form "package Test: reason".
func readSkips(path string) (map[string]string, error) {
	if path == "" {
		return nil, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	allowed, in := map[string]string{}, bufio.NewScanner(f)
	for n := 1; in.Scan(); n++ {
		line := strings.TrimSpace(in.Text())
		if line == "" || line[0] == '#' {
			continue
		}
		name, why, ok := strings.Cut(line, ": ")
		if !ok {
			return nil, fmt.Errorf("%s:%d: write \"package Test: why it may be skipped\"", path, n)
		}
		allowed[name] = why
	}
	return allowed, in.Err()
}
