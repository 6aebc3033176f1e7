package status

import (
	"context"
	"slices"

	"relevo.dev/relevo/agent/api"
)

// Attributed returns the status for a reader who is at no host: this host's own problems name it, as they do in the
// status of any other member. It also reports whether a member leads a job.
func (r *Reporter) Attributed(ctx context.Context) (s api.Status, jobRuns bool) {
	in := r.observe(ctx, awaitMute)
	r.askMaster(ctx, &in, true)
	in.ownProblems = slices.Clone(in.ownProblems)
	for i, p := range in.ownProblems {
		switch p.Code {
		case api.CodeCAWaits, api.CodeUnrestricted, api.CodeKeyExposed,
			api.CodeServiceMistake, api.CodeDomainSilent, api.CodeNeighbourVIP, api.CodeNeighbourName: // of no single host
		default:
			in.ownProblems[i] = attributed(r.node, p)
		}
	}
	return r.withRescue(ctx, in), in.jobRuns()
}
