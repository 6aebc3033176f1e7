package health

import (
	"os"
	"path/filepath"
	"testing"
)

func TestMemoryOfThisHost(t *testing.T) {
	total, err := MemoryTotal("/")
	if err != nil || total < 64<<20 {
		t.Fatalf("%d bytes in total, %v", total, err)
	}
	if available, err := MemoryAvailable(); err != nil || available <= 0 || available > total {
		t.Errorf("%d of %d bytes are available, %v", available, total, err)
	}
	if _, err := MemoryTotal(t.TempDir()); err == nil {
		t.Error("a missing /proc/meminfo is not reported")
	}
}

func TestKillsAtALimitAreNotTheHosts(t *testing.T) {
	var c killCounter
	for i, round := range []struct{ kills, stalls, sweeps, limitHits, want float64 }{
		{7, 50, 5, 3, 0}, // before the agent's start
		{8, 50, 5, 4, 0}, // at a limit
		{9, 90, 5, 4, 1},
		{10, 90, 5, 4, 2}, // the reclaim was in the round before
		{11, 90, 5, 5, 2},
		{12, 90, 6, 5, 3}, // kswapd kills
		{13, 90, 7, 6, 3}, // at a limit, while kswapd runs
		{14, 90, 7, 6, 4}, // kswapd has begun in the round before
	} {
		got := c.update(Of(round.kills), Of(round.stalls), Of(round.sweeps), func() Value { return Of(round.limitHits) })
		if got != Of(round.want) {
			t.Errorf("round %d: %v, want %v", i, got, round.want)
		}
	}
}

func TestCountLimitHits(t *testing.T) {
	root := t.TempDir()
	files := openRoot(root)
	if got := files.countLimitHits(); got.known {
		t.Errorf("%v without cgroup v2", got)
	}
	for name, text := range map[string]string{
		"cgroup.controllers":              "memory\n",
		"kubepods.slice/memory.events":    "max 90\noom 2\noom_kill 7\noom_group_kill 1\n",
		"kubepods.slice/a/memory.events":  "oom 2\n",
		"system.slice/memory.events":      "oom 1\n",
		"dev-mqueue.mount/cgroup.threads": "",
	} {
		path := filepath.Join(root, "sys/fs/cgroup", name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got := files.countLimitHits(); got != Of(3) {
		t.Errorf("%v, want 3", got)
	}
}
