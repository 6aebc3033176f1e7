package health

import (
	"context"
	"errors"
	"strings"
)

// frequencyPolicy is a group of cores that run at one frequency.
type frequencyPolicy struct {
	requestedPath string // the path of the frequency that the kernel has requested
	max           Value  // hertz
}

const (
	cpufreqDir      = "/sys/devices/system/cpu/cpufreq/"
	maxPolicies     = 16
	maxPlausibleKHz = 1e8
)

var errNoCpufreq = errors.New("the kernel does not control the frequency of the processor")

// findFrequencyPolicies adds the cpufreq policies to the inventory, and the throttling counter of an x86 processor.
func (m *Monitor) findFrequencyPolicies() {
	for _, name := range m.files.list(cpufreqDir) {
		if !strings.HasPrefix(name, "policy") || len(m.inventory.policies) == maxPolicies {
			continue
		}
		p := frequencyPolicy{requestedPath: cpufreqDir + name + "/scaling_cur_freq"}
		if khz, ok := m.files.readValue(cpufreqDir + name + "/cpuinfo_max_freq").Get(); ok && khz > 0 {
			p.max = Of(khz * 1000)
		}
		m.inventory.policies = append(m.inventory.policies, p)
	}
	if counter := "/sys/devices/system/cpu/cpu0/thermal_throttle/package_throttle_count"; m.files.exists(counter) {
		m.inventory.throttleCountPath = counter
	}
}

// collectFrequency reports the highest requested and the highest possible frequency among all cores.
func (m *Monitor) collectFrequency(_ context.Context, r *Report) error {
	if len(m.inventory.policies) == 0 {
		return errNoCpufreq
	}
	for _, p := range m.inventory.policies {
		khz, err := m.files.readNumber(p.requestedPath)
		if err != nil || khz <= 0 || khz > maxPlausibleKHz {
			m.markStale()
			continue
		}
		if khz*1000 > r.CPUHertz.number {
			r.CPUHertz = Of(khz * 1000)
		}
		if p.max.number > r.CPUMaxHertz.number {
			r.CPUMaxHertz = p.max
		}
	}
	return nil
}
