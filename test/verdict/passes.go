package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// passes is a directory with a file for each test on hosts, which names the tree on which it last passed.
type passes struct {
	dir  string
	tree string // under test; "" = unknown
}

// save notes the tests that have passed in a record, unless it is partial, and forgets those that have failed.
func (p passes) save(record string, partial bool) error {
	if p.tree == "" {
		return nil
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
		complete := !partial && !slices.ContainsFunc(results, skippedPart)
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

// listOutdated prints a line for each shard with tests that have not passed on this tree.
func (p passes) listOutdated(out io.Writer, tests table) {
	if p.tree == "" {
		return
	}
	var lines strings.Builder
	for shard := 1; shard <= maxShards; shard++ {
		var outdated []string
		for _, test := range tests.names(func(r row) bool { return r.shard == shard }) {
			name := strings.TrimPrefix(test, "Test")
			tree, err := os.ReadFile(filepath.Join(p.dir, test))
			if err != nil {
				outdated = append(outdated, name+"?")
			} else if strings.TrimSpace(string(tree)) != p.tree {
				outdated = append(outdated, name)
			}
		}
		if len(outdated) > 0 {
			fmt.Fprintf(&lines, "  %d: %s\n", shard, strings.Join(outdated, " "))
		}
	}
	if lines.Len() > 0 {
		fmt.Fprintf(out, "For information, not yet passed in full on this tree (? = no pass on record); `make e2e SHARD=N` runs them:\n%s", &lines)
	}
}
