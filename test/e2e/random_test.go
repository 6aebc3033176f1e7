//go:build e2e

package e2e

import (
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// faultSeed returns SEED, or else 1: a second run of a shard must not hide a failure.
func faultSeed() uint64 {
	if seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64); err == nil {
		return seed
	}
	return 1
}

// TestSingleFaults causes NEMESIS=N random faults on fast hosts. With SLOW=1 it causes each fault once, in a random order.
// SEED=S repeats a run, and FAULT= limits it to the faults with a text in their name.
func TestSingleFaults(t *testing.T) {
	t.Parallel()
	seed := faultSeed()
	from := slices.DeleteFunc(slices.Clone(nemeses), func(f nemesis) bool { return !strings.Contains(f.name, os.Getenv("FAULT")) })
	if len(from) == 0 {
		t.Fatalf("no fault has FAULT=%q in its name", os.Getenv("FAULT"))
	}
	r := rand.New(rand.NewPCG(seed, 0))
	var list []nemesis
	n := randomRounds(6, len(from))
	for len(list) < n {
		for _, i := range r.Perm(len(from)) {
			list = append(list, from[i])
		}
	}
	t.Logf("%d faults, SEED=%d", n, seed)
	runFaults(t, newCluster(t, options{extra: "max_failovers: 100\n"}), list[:n], seed)
}
