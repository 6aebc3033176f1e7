package cli

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease/leasefile"
)

// TestKeptConfig checks that a master with a mistake in its configuration fails when it is
// restarted by hand, each time, and keeps its control plane running when systemd restarts it.
func TestKeptConfig(t *testing.T) {
	dir := t.TempDir()
	path, now := filepath.Join(dir, "relevo.yaml"), time.Duration(0)
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var broken bool // the agent cannot start with any configuration
	// start simulates a start of the agent. comesUp tells whether the agent starts with the file.
	start := func(comesUp bool) string {
		k := configFallback{path: path, dir: dir, clock: func() time.Duration { return now }}
		cfg, instead, err := k.load()
		switch {
		case err != nil:
			return "fails"
		case broken && instead:
			k.recordFailure(errors.New("address in use"))
			return "fails with that of before"
		case !comesUp && !instead:
			k.recordFailure(errors.New("another cluster"))
			return "fails"
		}
		k.recordStart()
		k.recordFailure(nil)
		if instead {
			return "goes on as " + cfg.Cluster
		}
		return "runs as " + cfg.Cluster
	}
	expect := func(what string, comesUp bool, want ...string) {
		t.Helper()
		for i, w := range want {
			if got := start(comesUp); got != w {
				t.Errorf("%s, start %d: it %s, not %s", what, i+1, got, w)
			}
		}
	}
	const good, typo, wrong, better = "cluster: home\nnode: n1\n", "cluster: home\nnoed: n1\n", "cluster: work\nnode: n1\n", "cluster: home2\nnode: n1\n"
	write(good)
	expect("all is well", true, "runs as home")
	write(typo)
	expect("a standby", true, "fails", "fails", "fails")
	lease := leasefile.Lease{Node: "n1", Term: 1, TTL: 6 * time.Second, Deadline: 6 * time.Second, Start: true}
	if err := leasefile.Write(filepath.Join(dir, "lease"), lease); err != nil {
		t.Fatal(err)
	}
	write(good)
	expect("the master", true, "runs as home")
	write(typo)
	expect("a typing error", true, "fails", "goes on as home", "fails", "goes on as home")
	write(wrong)
	expect("one that nobody finds in the file", false, "fails", "goes on as home")
	broken = true
	expect("with neither", false, "fails", "fails with that of before", "fails", "fails with that of before")
	broken = false
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	expect("no file", true, "fails", "goes on as home")
	write(better)
	expect("mended", true, "runs as home2")
	write(typo)
	now = 7 * time.Second
	expect("the lease is over", true, "fails", "fails")
}
