package status

import (
	"slices"

	"relevo.dev/relevo/agent/api"
)

// missingWriter returns the host that is expected to write backups and does not; nil = there is none.
func (r *Reporter) missingWriter(answers map[string]Summary) *api.BackupWriter {
	backups := r.parts.Features.Backups
	if backups == nil {
		return nil
	}
	writers := map[string]*api.BackupWriter{}
	for node, s := range answers {
		if s.DiskFailure == nil || !s.DiskFailure.State { // otherwise it tells nothing of its backups
			writers[node] = s.Backup
		}
	}
	return backups.MissingWriter(writers)
}

// backupWriters returns the hosts that write backups or are expected to, each once.
func (in observations) backupWriters() (all []api.BackupWriter) {
	for _, node := range in.answered() {
		if w := in.answers[node].Backup; w != nil {
			all = append(all, *w)
		}
	}
	if missing := in.missingWriter; missing != nil {
		all = slices.DeleteFunc(all, func(w api.BackupWriter) bool { return w.Node == missing.Node })
		all = append(all, *missing)
	}
	return all
}
