package health

import (
	"bytes"
	"context"
	"errors"
	"strings"
)

var errNoVmstat = errors.New("there is no /proc/vmstat")

const maxZramDevices = 8

// findZram adds the compressed swap devices to the inventory.
func (m *Monitor) findZram() {
	for _, name := range m.files.list("/sys/block") {
		if strings.HasPrefix(name, "zram") && len(m.inventory.zram) < maxZramDevices {
			m.inventory.zram = append(m.inventory.zram, "/sys/block/"+name+"/mm_stat")
		}
	}
}

// collectSwap reports the use of zram, the traffic to and from swap, and the kills for lack of memory.
func (m *Monitor) collectSwap(_ context.Context, r *Report) error {
	m.collectZram(r)
	text, err := m.files.read("/proc/vmstat")
	if err != nil {
		return replaceNotExist(err, errNoVmstat)
	}
	var stalls, sweeps Value
	for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
		key, rest := cutField(line)
		switch string(key) {
		case "pswpin":
			if pages, ok := parseFirstNumber(rest); ok {
				r.SwapIn = Of(pages * m.system.pageSize)
			}
		case "pswpout":
			if pages, ok := parseFirstNumber(rest); ok {
				r.SwapOut = Of(pages * m.system.pageSize)
			}
		case "oom_kill":
			if kills, ok := parseFirstNumber(rest); ok {
				r.OOMKills = Of(kills)
			}
		case "pageoutrun":
			if runs, ok := parseFirstNumber(rest); ok {
				sweeps = Of(runs)
			}
		default:
			if !bytes.HasPrefix(key, []byte("allocstall")) { // one for each zone
				continue
			}
			if count, ok := parseFirstNumber(rest); ok {
				stalls = Of(stalls.number + count)
			}
		}
	}
	r.HostOOMKills = m.kills.update(r.OOMKills, stalls, sweeps, m.files.countLimitHits)
	return nil
}

// collectZram adds up the data in all compressed swap devices, and the memory that they use.
func (m *Monitor) collectZram(r *Report) {
	for _, path := range m.inventory.zram {
		text, err := m.files.read(path)
		if err != nil {
			m.markStale()
			continue
		}
		var sizes [3]float64 // in bytes: the data, the compressed data, and all memory that zram uses
		if parseNumbers(text, sizes[:]) == len(sizes) {
			r.ZramData = Of(r.ZramData.number + sizes[0])
			r.ZramMemory = Of(r.ZramMemory.number + sizes[2])
		}
	}
}

// killCounter separates the kills for the host's lack of memory from those at a control group's limit. The kernel has one
// counter for both. But it reclaims memory before it kills, and counts an allocstall only if it does so for the host.
//
// With lru_gen's min_ttl_ms, which Raspberry Pi OS sets, kswapd kills before any allocation stalls. It also runs on a
// sound host, so its runs count only if no control group has hit its limit.
type killCounter struct {
	kills, stalls, sweeps Value // of the previous round
	stalled, swept        bool  // in that round: a round may end between the reclaim and the kill
	limitHits             Value // at the previous kill
	hostKills             float64
}

// update takes the kernel's counters of OOM kills, allocation stalls and runs of kswapd, and returns how many kills
// since the first call were due to the host's lack of memory. If stalls is unknown, every kill counts.
func (c *killCounter) update(kills, stalls, sweeps Value, countLimitHits func() Value) Value {
	if !kills.known {
		return Value{}
	}
	stalled := !stalls.known || (c.stalls.known && stalls != c.stalls)
	swept := c.sweeps.known && sweeps != c.sweeps
	if kills != c.kills {
		limitHits := countLimitHits()
		byKswapd := (swept || c.swept) && limitHits.known && limitHits.number <= c.limitHits.number
		if c.kills.known && kills.number > c.kills.number && (stalled || c.stalled || byKswapd) {
			c.hostKills += kills.number - c.kills.number
		}
		c.limitHits = limitHits
	}
	c.kills = kills
	c.stalls = stalls
	c.sweeps = sweeps
	c.stalled = stalled
	c.swept = swept
	return Of(c.hostKills)
}
