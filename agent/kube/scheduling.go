package kube

import (
	"slices"
	"strings"
)

// schedulingReasons translates fragments of the scheduler's reasons. The first match counts.
var schedulingReasons = []struct{ fragment, plain string }{
	{"disk-pressure", "a disk is too full"},
	{"Insufficient ephemeral-storage", "a disk is too full"},
	{"memory-pressure", "too little memory is free"},
	{"Insufficient memory", "too little memory is free"},
	{"Insufficient cpu", "too little cpu is free"},
	{"Insufficient", "a device or resource that it requests is missing"},
	{"Too many pods", "a host has too many pods"},
	{"unschedulable", "a host is cordoned"},
	{"taint", "a host is down, full or tainted"}, // Newer schedulers do not name the taint.
	{"volume node affinity", "its volume ties it to a host"},
	{"PersistentVolume's node affinity", "its volume ties it to a host"},
	{"node affinity", "its manifest pins it to a host"},
	{"affinity", "its pod affinity excludes a host"},
	{"topology spread", "its topology spread excludes a host"},
	{"free ports", "its host port is taken"},
	{"ersistent", "its claim has no usable volume"}, // in several spellings
}

// explainScheduling puts the scheduler's message about a pending pod into plain words. It drops what it does not know.
func explainScheduling(message string) string {
	message, _, _ = strings.Cut(message, "preemption:")
	var reasons []string
	for part := range strings.SplitSeq(message, ", ") {
		for _, known := range schedulingReasons {
			if strings.Contains(part, known.fragment) {
				reasons = append(reasons, known.plain)
				break
			}
		}
	}
	slices.Sort(reasons)
	return strings.TrimSuffix("no host takes its pod: "+strings.Join(slices.Compact(reasons), "; "), ": ")
}
