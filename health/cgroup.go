package health

import "bytes"

// readMemoryCgroup reports whether control groups can limit memory. Newer kernels leave the
// controllers of version 2 out of /proc/cgroups, so the first source wins.
func readMemoryCgroup(f *fileReader) Truth {
	if controllers, err := f.read("/sys/fs/cgroup/cgroup.controllers"); err == nil {
		for name, rest := cutField(bytes.TrimSpace(controllers)); len(name) > 0; name, rest = cutField(rest) {
			if string(name) == "memory" {
				return Yes
			}
		}
		return No
	}
	text, err := f.read("/proc/cgroups")
	if err != nil {
		return Maybe
	}
	for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
		name, rest := cutField(line)
		var columns [3]float64 // hierarchy, groups, enabled
		if string(name) == "memory" && parseNumbers(rest, columns[:]) == len(columns) {
			return TruthOf(columns[2] == 1)
		}
	}
	return Maybe
}

// countLimitHits returns how often a control group was out of memory at its own limit. The count of each group at the
// top includes those below it, also removed ones. Version 1 has no such count.
func (f *fileReader) countLimitHits() Value {
	const root = "/sys/fs/cgroup/"
	if !f.exists(root + "cgroup.controllers") {
		return Value{}
	}
	var hits float64
	for _, group := range f.list(root) {
		text, _ := f.read(root + group + "/memory.events") // Without the file there is no limit.
		for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
			key, rest := cutField(line)
			if count, ok := parseFirstNumber(rest); ok && string(key) == "oom" {
				hits += count
			}
		}
	}
	return Of(hits)
}
