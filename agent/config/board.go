package config

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// Board holds what determines how fast this host starts a k3s server.
type Board struct {
	Cores int
	MHz   int           // highest frequency of a core; 0 = unknown
	Ready time.Duration // what the last rehearsal with k3s needed until it was ready; 0 = there was none
}

// What starting a k3s server without its agent takes: v1.21.3, measured until five seconds
// after its API was ready.
const (
	StartWork   = 5 * time.Second // on one core
	StartClock  = 2100            // clock of that core in MHz
	StartMemory = 500 << 20       // bytes
)

// StartTimeout returns how long k3s may take to start before another host may try.
//
// Too short is the worse mistake: a slow board would be given up each time, and if it is the
// last one there is no master at all. Too long only matters where k3s hangs, because a k3s that
// exits is noticed at once. So the timeout is four times what the board needed in its own
// rehearsal, which includes the speed of the card and the size of the database. Before the
// first rehearsal it follows from the clock: a start is work for one or two cores. Thirty times
// that work leaves room for what the clock does not show: an SD card, a core that does less in
// a cycle, and 200 MB that k3s unpacks at the first start of a release.
func (b Board) StartTimeout() time.Duration {
	t := 4 * b.Ready
	if b.Ready == 0 {
		clock := cmp.Or(b.MHz, 1000)
		t = 30 * StartWork * StartClock / time.Duration(clock)
		if b.Cores < 2 {
			t *= 2
		}
	}
	const step = 30 * time.Second
	return min(max((t+step-1)/step*step, 2*time.Minute), 15*time.Minute)
}

// ChecksPath returns the file in which the agent keeps the results of its last checks.
func (c *Config) ChecksPath() string { return filepath.Join(c.DataDir, "checks.json") }

// ReadBoard examines the host below root, which is "/" except in tests. checks is the file that
// ChecksPath returns.
func ReadBoard(root, checks string) Board {
	b := Board{Cores: runtime.NumCPU()}
	if text, err := os.ReadFile(filepath.Join(root, "sys/devices/system/cpu/cpu0/cpufreq/cpuinfo_max_freq")); err == nil {
		khz, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		b.MHz = khz / 1000
	} else if text, err := os.ReadFile(filepath.Join(root, "proc/cpuinfo")); err == nil { // x86
		if m := regexp.MustCompile(`(?m)^cpu MHz\s*: (\d+)`).FindSubmatch(text); m != nil {
			b.MHz, _ = strconv.Atoi(string(m[1]))
		}
	}
	var last struct {
		Rehearsed struct {
			OK    bool    `json:"ok"`
			Depth string  `json:"depth"`
			Ready float64 `json:"ready_seconds"`
		} `json:"rehearsed"`
	}
	if text, err := os.ReadFile(checks); err == nil && json.Unmarshal(text, &last) == nil && last.Rehearsed.OK && last.Rehearsed.Depth == "control plane" {
		b.Ready = time.Duration(min(max(last.Rehearsed.Ready, 0), 3600) * float64(time.Second))
	}
	return b
}

// applyBoard sets what depends on the board and is not in the file.
func (c *Config) applyBoard(board func() Board) {
	if c.Candidate == nil || !c.Candidate.ControlPlane.API.StartByBoard {
		return
	}
	c.Candidate.ControlPlane.API.StartTimeout = board().StartTimeout()
}
