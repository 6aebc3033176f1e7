// Package scratch gives tests of file systems their directories and seeds.
package scratch

import (
	"bytes"
	"flag"
	"iter"
	"log"
	"os"
	"runtime/debug"
	"strconv"
	"testing"
)

const (
	memory = "/dev/shm"
	prefix = "relevo-test-"
)

// InMemory returns a directory on tmpfs, where flushing the file system does not wait for the writes of other tests.
func InMemory(t testing.TB) string { return below(t, memory) }

// OnDisk returns a directory that is not on tmpfs, as /tmp may be.
func OnDisk(t testing.TB) string { return below(t, "/var/tmp") }

func below(t testing.TB, parent string) string {
	dir, err := os.MkdirTemp(parent, prefix)
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// Seeds returns the seeds that a random test tries: $SEEDS of them, or else usual, from $SEED or 0 on.
func Seeds(usual uint64) iter.Seq[uint64] {
	first := number("SEED", 0)
	end := first + number("SEEDS", usual)
	return func(yield func(uint64) bool) {
		for seed := first; seed < end && yield(seed); seed++ {
		}
	}
}

func number(variable string, usual uint64) uint64 {
	if n, err := strconv.ParseUint(os.Getenv(variable), 10, 64); err == nil {
		return n
	}
	return usual
}

// Main is the TestMain of a package that opens very many files in [InMemory]. It drops them from the log of inputs for
// Go's cache of results. Go ignores them anyway, but only after resolving each path, at every look-up. It also drops
// repeated absolute paths.
func Main(m *testing.M) {
	debug.SetGCPercent(800) // These tests keep little, and make much garbage.
	m.Run()
	path := flag.Lookup("test.testlogfile").Value.String()
	if path == "" {
		return
	}
	all, err := os.ReadFile(path)
	if err != nil {
		log.Fatal(err)
	}
	var kept []byte
	seen := map[string]bool{}
	for line := range bytes.Lines(all) {
		if seen[string(line)] || bytes.Contains(line, []byte(" "+memory+"/"+prefix)) {
			continue
		}
		kept = append(kept, line...)
		seen[string(line)] = bytes.HasPrefix(line, []byte("open /")) || bytes.HasPrefix(line, []byte("stat /"))
	}
	if err := os.WriteFile(path, kept, 0o600); err != nil {
		log.Fatal(err)
	}
}
