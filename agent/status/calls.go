package status

import (
	"context"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
)

// Paths of the calls between members, besides those in package cluster.
const (
	PathAudit = "/v1/audit"
	PathDay   = "/v1/day"
	PathNodes = "/v1/nodes"
	PathPods  = "/v1/pods/list"
	PathReach = "/v1/reach"
	PathSeen  = "/v1/seen"
)

// Register mounts the calls in which other members ask about this host, and the list of pods.
func (r *Reporter) Register(mux *rpc.Mux) {
	rpc.Handle(mux, cluster.PathSummary, rpc.Anybody, func(ctx context.Context, from string, req summaryRequest) (Summary, error) {
		s := r.summarize(ctx, req)
		if r.cluster.Port.Guest(from) {
			s.Problems = s.problemsForGuest()
			s.Settings = nil
			if s.Backup != nil {
				s.Backup.Request = nil
				s.Backup.Applications = false
			}
		}
		return s, nil
	})
	rpc.Handle(mux, PathSeen, rpc.Anybody, r.parts.Timeline.Lines)
	rpc.Handle(mux, PathAudit, rpc.Anybody, r.handleAudit)
	rpc.Handle(mux, cluster.PathHistory, rpc.Anybody, r.handleHistory)
	rpc.Handle(mux, PathReach, rpc.Anybody, r.handleReach)
	rpc.Handle(mux, PathDay, rpc.Anybody, r.handleDay)
	rpc.Handle(mux, PathNodes, rpc.Anybody, r.handleNodes)
	rpc.Handle(mux, PathPods, rpc.Members, r.handlePods)
	mux.Questions = append(mux.Questions, server.Answer(api.PathPods, r.Pods))
}
