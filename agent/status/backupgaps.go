package status

import "relevo.dev/relevo/agent/api"

// backupProblems adds the owner's jobs that lack protected claims. summary may be nil.
func backupProblems(out *problemList, summary *api.WorkloadSummary) {
	if summary == nil {
		return
	}
	for _, gap := range summary.BackupGaps {
		why := "relevo mounts protected data at its old path, and these containers do not get that mount, so a backup succeeds without it"
		what := gap.Title() + " does not get the data of " + api.SomeOf(gap.Claims)
		out.warn(api.CodeVolumeBackup, about{Name: gap.Namespace + "/" + gap.Object}, what, why, gap.Advice())
	}
}
