package main

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const featuresFile = "test/e2e/features"

// readFeatures returns the tests of each feature.
func readFeatures(path string) (map[string][]string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	features := map[string][]string{}
	tiers := map[string]string{}
	for i, line := range strings.Split(string(text), "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || line[0] == '#' {
			continue
		}
		if len(words) < 3 || !slices.Contains([]string{"ci", "slow"}, words[1]) {
			return nil, fmt.Errorf("%s:%d: write a feature, then ci or slow, then tests", path, i+1)
		}
		for _, name := range words[2:] {
			if tier, seen := tiers[name]; seen && tier != words[1] {
				return nil, fmt.Errorf("%s:%d: %s is marked both ci and slow", path, i+1, name)
			}
			tiers[name] = words[1]
			features[words[0]] = append(features[words[0]], "Test"+name)
		}
	}
	return features, nil
}

// passes is a directory with a file for each test on hosts, which names the tree on which it last passed.
type passes struct {
	dir  string
	tree string // under test; "" = unknown
}

// save notes the tests that have passed in a record, unless they match partial, and forgets those that have failed.
func (p passes) save(record, partial string) error {
	if p.tree == "" {
		return nil
	}
	inPart, err := regexp.Compile(partial)
	if err != nil {
		return err
	}
	results, err := readRecord(record)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(p.dir, 0o755); err != nil {
		return err
	}
	for _, r := range results {
		if r.Test == "" || strings.Contains(r.Test, "/") {
			continue
		}
		skippedPart := func(o result) bool { return o.Action == "skip" && strings.HasPrefix(o.Test, r.Test+"/") }
		complete := (partial == "" || !inPart.MatchString(r.Test)) && !slices.ContainsFunc(results, skippedPart)
		path := filepath.Join(p.dir, r.Test)
		switch {
		case r.Action == "fail":
			err = os.RemoveAll(path)
		case r.Action == "pass" && complete:
			err = os.WriteFile(path, []byte(p.tree+"\n"), 0o644)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// listOutdated prints a line for each feature with tests that have not passed on this tree.
func (p passes) listOutdated(out io.Writer, featureList string) error {
	if p.tree == "" {
		return nil
	}
	features, err := readFeatures(featureList)
	if err != nil {
		return err
	}
	var lines strings.Builder
	for _, feature := range slices.Sorted(maps.Keys(features)) {
		var outdated []string
		for _, test := range features[feature] {
			name := strings.TrimPrefix(test, "Test")
			tree, err := os.ReadFile(filepath.Join(p.dir, test))
			if err != nil {
				outdated = append(outdated, name+"?")
			} else if strings.TrimSpace(string(tree)) != p.tree {
				outdated = append(outdated, name)
			}
		}
		if len(outdated) > 0 {
			fmt.Fprintf(&lines, "  %s: %s\n", feature, strings.Join(outdated, " "))
		}
	}
	if lines.Len() > 0 {
		fmt.Fprintf(out, "For information, not yet passed in full on this tree (? = no pass on record); `make e2e FEATURE=NAME` runs them:\n%s", &lines)
	}
	return nil
}
