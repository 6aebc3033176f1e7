package api

import (
	"slices"
	"strings"
)

// SavesVolumes is an annotation for a workload that mounts a host's volumes. "false" says that it is no backup. "true"
// says that it saves relevo's directory if it mounts that, although its command does not name it.
const SavesVolumes = "relevo.dev/saves-volumes"

// BackupGap is a workload of the owner that mounts the volumes of a host, and lacks some that are protected.
type BackupGap struct {
	Namespace string   `json:"namespace"`
	Object    string   `json:"object"`           // as kubectl names it, such as cronjob/backup
	Claims    []string `json:"claims"`           // that it lacks, as NAMESPACE/NAME
	Mount     []string `json:"mount,omitempty"`  // relevo's directories that it has to mount and save
	RunOn     []string `json:"run_on,omitempty"` // the hosts with that data on which it may not run; only release 8 tells them
	// MissesMounts means that the old paths show the claims, and that its containers do not get those mounts.
	MissesMounts bool `json:"misses_mounts,omitempty"`
}

// Title names the workload in a message.
func (g BackupGap) Title() string { return g.Object + " in " + g.Namespace }

// Advice returns the edit that closes the gap, and the way to dismiss it.
func (g BackupGap) Advice() string {
	annotate := "`kubectl -n " + g.Namespace + " annotate --overwrite " + g.Object + " " + SavesVolumes + "=false`"
	if g.MissesMounts {
		return "let it mount the volumes' directory as a hostPath, with `mountPropagation: HostToContainer` and without a subPath. " +
			"If it is no backup, type " + annotate
	}
	if len(g.Mount) == 0 {
		return "run the same job on " + SomeOf(g.RunOn) + ", one for each host and pinned by a nodeSelector. If it is no backup, type " + annotate
	}
	hosts := "each host"
	if len(g.RunOn) > 0 {
		hosts = SomeOf(g.RunOn) + " and each other host"
	}
	return "mount the hostPath " + strings.Join(g.Mount, " and ") + " at the same path, add " + LiveData(g.Mount...) +
		" to what it saves as root (the rest there is copies), and pin such a job to " + hosts + ", since the data can move. " +
		"If it is no backup, type " + annotate + "; if it saves that path without naming it in its command, the same with =true"
}

// LiveData returns the shell's patterns for the data in use below some of relevo's directories.
func LiveData(roots ...string) string { return strings.Join(roots, "/*/data and ") + "/*/data" }

// AddDistinct appends the names that a list lacks.
func AddDistinct(list []string, names ...string) []string {
	for _, name := range names {
		if !slices.Contains(list, name) {
			list = append(list, name)
		}
	}
	return list
}
