package api

import "slices"

// SavesVolumes is an annotation for a workload that mounts a host's volumes. "false" says that it is no backup. "true"
// says that it saves relevo's directory if it mounts that, although its command does not name it.
const SavesVolumes = "relevo.dev/saves-volumes"

// BackupGap is a workload of the owner that mounts the volumes of a host, and lacks some that are protected.
type BackupGap struct {
	Namespace string   `json:"namespace"`
	Object    string   `json:"object"`           // as kubectl names it, such as cronjob/backup
	Claims    []string `json:"claims"`           // that it lacks, as NAMESPACE/NAME
	Mount     []string `json:"mount,omitempty"`  // relevo's directories that it has to mount and save
	RunOn     []string `json:"run_on,omitempty"` // always empty; a documented key stays
	// MissesMounts means that the old paths show the claims, and that its containers do not get those mounts.
	// It is always set.
	MissesMounts bool `json:"misses_mounts,omitempty"`
}

// Title names the workload in a message.
func (g BackupGap) Title() string { return g.Object + " in " + g.Namespace }

// Advice returns the edit that closes the gap, and the way to dismiss it.
func (g BackupGap) Advice() string {
	annotate := "`kubectl -n " + g.Namespace + " annotate --overwrite " + g.Object + " " + SavesVolumes + "=false`"
	return "let it mount the volumes' directory as a hostPath, with `mountPropagation: HostToContainer` and without a subPath. " +
		"If it is no backup, type " + annotate
}

// AddDistinct appends the names that a list lacks.
func AddDistinct(list []string, names ...string) []string {
	for _, name := range names {
		if !slices.Contains(list, name) {
			list = append(list, name)
		}
	}
	return list
}
