//go:build e2e || bench

package e2e

import (
	"os"
	"strconv"
)

// slow is set by SLOW=1, as in `make test-all`. Then tests play more rounds, and clients write as fast as they can.
var slow = os.Getenv("SLOW") != ""

// rounds returns how often a test repeats its fault: once, or inSlowTier times, or as NEMESIS=N says.
func rounds(inSlowTier int) int { return randomRounds(1, inSlowTier) }

// randomRounds is rounds for a test that draws another fault in each, and so plays a few in its shard.
func randomRounds(inShard, inSlowTier int) int {
	if n, err := strconv.Atoi(os.Getenv("NEMESIS")); err == nil && n > 0 {
		return n
	}
	if slow {
		return inSlowTier
	}
	return inShard
}

// isDealt reports whether a case goes to a set-up, each given by its index. The shards play each case with only one of
// the set-ups. All get all with SLOW=1, and with the variables that choose cases or rounds.
func isDealt(index, setUp, setUps int) bool {
	return slow || os.Getenv("FAULT")+os.Getenv("EVENTS")+os.Getenv("NEMESIS") != "" || index%setUps == setUp
}
