package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	tableFile = "test/e2e/features"
	maxShards = 10
)

// row says when a test on hosts runs.
type row struct {
	test     string
	inCI     bool // without its slow subtests
	shard    int  // that runs all of it; 0 = none
	features []string
}

// table has a row for each test on hosts.
type table []row

var rowFormat = regexp.MustCompile(`^(\w+)\s+(ci|(?:ci\+)?(?:[1-9]|10))\s+(?:\d+|\?)((?:\s+[a-z]+)+)$`)

func readTable(path string) (tests table, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for i, line := range strings.Split(string(text), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		column := rowFormat.FindStringSubmatch(line)
		if column == nil {
			return nil, fmt.Errorf("%s:%d: write a test; ci, a shard from 1 to %d, or ci+SHARD; its minutes; and its features", path, i+1, maxShards)
		}
		r := row{test: "Test" + column[1], inCI: strings.HasPrefix(column[2], "ci"), features: strings.Fields(column[3])}
		r.shard, _ = strconv.Atoi(strings.TrimPrefix(column[2], "ci+")) // A plain ci has none.
		if slices.ContainsFunc(tests, func(other row) bool { return other.test == r.test }) {
			return nil, fmt.Errorf("%s:%d: %s has a row already: delete one", path, i+1, column[1])
		}
		tests = append(tests, r)
	}
	return tests, nil
}

// names returns the tests of the chosen rows.
func (t table) names(chosen func(row) bool) (tests []string) {
	for _, r := range t {
		if chosen(r) {
			tests = append(tests, r.test)
		}
	}
	return tests
}

func (t table) features() (all []string) {
	for _, r := range t {
		all = append(all, r.features...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// choose prints a regular expression for the tests of a shard, of some features, or else of .ci/run.
func (t table) choose(out io.Writer, shard string, features []string) error {
	for _, feature := range features {
		if !slices.Contains(t.features(), feature) {
			return fmt.Errorf("there is no feature %s: choose among %s", feature, strings.Join(t.features(), " "))
		}
	}
	chosen := func(r row) bool { return r.inCI }
	switch {
	case shard != "" && len(features) > 0:
		return errors.New("give SHARD or FEATURE, not both")
	case shard != "":
		chosen = func(r row) bool { return r.shard != 0 && strconv.Itoa(r.shard) == shard }
	case len(features) > 0:
		chosen = func(r row) bool {
			return slices.ContainsFunc(r.features, func(f string) bool { return slices.Contains(features, f) })
		}
	}
	tests := t.names(chosen)
	if len(tests) == 0 {
		return fmt.Errorf("there is no shard %s: %s has their numbers", shard, tableFile)
	}
	_, err := fmt.Fprintf(out, "^(%s)$\n", strings.Join(tests, "|"))
	return err
}

// lacksShard reports whether a result is that of a part of a test on hosts which only .ci/run runs.
func (t table) lacksShard(part result) bool {
	top, _, _ := strings.Cut(part.Test, "/")
	return strings.HasSuffix(part.Package, "/test/e2e") && slices.ContainsFunc(t, func(r row) bool { return r.test == top && r.shard == 0 })
}
