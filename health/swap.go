package health

import (
	"bytes"
	"context"
	"errors"
	"strings"
)

var errNoVmstat = errors.New("there is no /proc/vmstat")

func (m *Monitor) findZram() {
	for _, name := range m.files.list("/sys/block") {
		if strings.HasPrefix(name, "zram") && len(m.inventory.zram) < 8 {
			m.inventory.zram = append(m.inventory.zram, "/sys/block/"+name+"/mm_stat")
		}
	}
}

func (m *Monitor) collectSwap(_ context.Context, r *Report) error {
	for _, path := range m.inventory.zram {
		b, err := m.files.read(path)
		if err != nil {
			m.markStale()
			continue
		}
		// In bytes: the data, the compressed data, and all memory that zram uses.
		var n [3]float64
		if numbers(b, n[:]) == 3 {
			r.ZramData, r.ZramMemory = Of(r.ZramData.v+n[0]), Of(r.ZramMemory.v+n[2])
		}
	}
	b, err := m.files.read("/proc/vmstat")
	if err != nil {
		return orMissing(err, errNoVmstat)
	}
	var stalls Value
	for len(b) > 0 {
		var l []byte
		l, b = line(b)
		key, rest := field(l)
		var n [1]float64
		switch string(key) {
		case "pswpin":
			if numbers(rest, n[:]) == 1 {
				r.SwapIn = Of(n[0] * m.system.page)
			}
		case "pswpout":
			if numbers(rest, n[:]) == 1 {
				r.SwapOut = Of(n[0] * m.system.page)
			}
		case "oom_kill":
			if numbers(rest, n[:]) == 1 {
				r.OOMKills = Of(n[0])
			}
		default:
			if bytes.HasPrefix(key, []byte("allocstall")) && numbers(rest, n[:]) == 1 { // one for each zone
				stalls = Of(stalls.v + n[0])
			}
		}
	}
	r.HostOOMKills = m.kills.count(r.OOMKills, stalls)
	return nil
}

// killCounter tells the kills for the host's lack of memory from those at a control group's limit. The kernel has one
// counter for both. But it reclaims memory before it kills, and counts an allocstall only if it does so for the host.
type killCounter struct {
	kills, stalls Value // of the previous round
	stalled       bool  // in that round: a round may end between the reclaim and the kill
	ofHost        float64
}

func (c *killCounter) count(kills, stalls Value) Value {
	if !kills.known {
		return Value{}
	}
	stalled := !stalls.known || c.stalls.known && stalls.v != c.stalls.v
	if c.kills.known && kills.v > c.kills.v && (stalled || c.stalled) {
		c.ofHost += kills.v - c.kills.v
	}
	c.kills, c.stalls, c.stalled = kills, stalls, stalled
	return Of(c.ofHost)
}
