package main

import (
	"fmt"
	"go/build"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func tableOf(t *testing.T, text string) table {
	tests, err := readTable(fileWith(t, text))
	check(t, err)
	return tests
}

// readTable refuses a second row.
func TestEachTestOnHostsHasARow(t *testing.T) {
	tests, err := readTable("../../" + tableFile)
	check(t, err)
	listed := tests.names(func(row) bool { return true })
	tagged := build.Default
	tagged.BuildTags = []string{"e2e"}
	e2e, err := tagged.ImportDir("../e2e", 0)
	check(t, err)
	function := regexp.MustCompile(`(?m)^func (Test\w+)\(\w+ \*testing\.T\)`)
	for _, file := range e2e.TestGoFiles {
		text, err := os.ReadFile(filepath.Join(e2e.Dir, file))
		check(t, err)
		for _, m := range function.FindAllStringSubmatch(string(text), -1) {
			if !slices.Contains(listed, m[1]) {
				t.Errorf("nothing runs %s: add it to %s", m[1], tableFile)
			}
			listed = slices.DeleteFunc(listed, func(test string) bool { return test == m[1] })
		}
	}
	for _, test := range listed {
		t.Errorf("there is no %s: remove it from %s", test, tableFile)
	}
}

func TestWorkflowRunsEachShard(t *testing.T) {
	tests, err := readTable("../../" + tableFile)
	check(t, err)
	var shards []string
	for shard := 1; shard <= maxShards; shard++ {
		if len(tests.names(func(r row) bool { return r.shard == shard })) > 0 {
			shards = append(shards, fmt.Sprint(shard))
		}
	}
	workflow, err := os.ReadFile("../../.github/workflows/shards.yml")
	check(t, err)
	if want := "shard: [" + strings.Join(shards, ", ") + ", nohosts]"; !strings.Contains(string(workflow), want) {
		t.Errorf("the workflow lacks %q", want)
	}
}

func TestBadRows(t *testing.T) {
	for _, line := range []string{"B", "B ci 1", "B slow 1 web", "B 11 1 web", "B 0 1 web", "B 1+2 1 web", "B ci web", "A 2 1 web"} {
		if _, err := readTable(fileWith(t, "A ci 1 dns\n"+line)); err == nil || !strings.Contains(err.Error(), "file:2: ") {
			t.Errorf("%q: %v", line, err)
		}
	}
}

func TestChoose(t *testing.T) {
	tests := tableOf(t, "A ci 1 dns\r\nB ci+2 3 dns web\r\nC 2 ? web\r\nD 10 1 disks\r\n")
	for _, c := range []struct{ shard, features, says string }{
		{"", "", "^(TestA|TestB)$\n"},
		{"2", "", "^(TestB|TestC)$\n"},
		{"", "web disks", "^(TestB|TestC|TestD)$\n"},
		{"0", "", "no shard 0"},
		{"", "web wob", "no feature wob: choose among disks dns web"},
		{"2", "web", "not both"},
	} {
		var out strings.Builder
		err := tests.choose(&out, c.shard, strings.Fields(c.features))
		if said := fmt.Sprint(out.String(), err); !strings.Contains(said, c.says) {
			t.Errorf("%+v: %s", c, said)
		}
	}
}
