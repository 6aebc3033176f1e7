package status

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/health"
)

// Summary describes one agent and its host to another agent.
type Summary struct {
	Version  string       `json:"version"`
	Role     api.Role     `json:"role"`
	Phase    string       `json:"phase"` // of its lease holder; "none" on a host that is no candidate
	Term     uint64       `json:"term"`
	Lease    float64      `json:"lease_seconds"`      // left of its lease; <0 = it has none, or one without an end
	APIError *string      `json:"api_error"`          // "" = the API works; null = not checked
	APIFault api.APIFault `json:"api_fault,omitzero"` // the code of APIError
	// Kind is that of its control plane; "" = it has none.
	Kind  string `json:"kind,omitempty"`
	ARMv6 bool   `json:"armv6,omitempty"` // there is no k3s for its processor
	// Unfit is why this master should hand over to the next standby that is ready.
	Unfit   string        `json:"unfit,omitempty"`
	Writes  *api.Writes   `json:"writes,omitempty"` // only from the master
	Standby *api.Standby  `json:"standby,omitempty"`
	Health  health.Report `json:"health"`
	// Conditions are derived where they are measured, since they depend on earlier reports.
	Conditions []health.Condition `json:"conditions,omitempty"`
	// Findings would hinder a takeover by this host.
	Findings []controlplane.Obstacle `json:"findings,omitempty"`
	// Board lists what is wrong with the board.
	Board []api.Finding `json:"board,omitempty"`
	// System identifies the machine-id, see [host.SystemID].
	System   string               `json:"system,omitempty"`
	Forecast *mastership.Forecast `json:"judge,omitempty"` // only from the arbiter
	Arbiter  string               `json:"arbiter"`         // as this agent knows it
	// View is what the voters agreed on; null if raft does not tell this host.
	View *cluster.View `json:"view,omitempty"`
	// VIP is the virtual IP in the configuration of this host, with the length of the network's prefix;
	// "" = none. VIPPort is the port of the API there.
	VIP     string `json:"vip,omitempty"`
	VIPPort int    `json:"vip_port,omitempty"`
	// Address tells how the virtual IP is on this host; null = it has none.
	Address *api.VIP `json:"address,omitempty"`
	// Backup describes the backups that this host writes; null = none.
	Backup *api.BackupWriter `json:"backup,omitempty"`
	// Problems has those of this agent and its features.
	Problems []api.Problem `json:"problems"`
	// AcceptsManual is this host's accept_manual_failover.
	AcceptsManual bool `json:"accepts_manual,omitempty"`
	// Settings has those that must be alike on several hosts. A guest neither gets nor sends them.
	Settings []config.Alike `json:"settings,omitempty"`
	// Leads is set while this host leads a job.
	Leads bool `json:"leads,omitempty"`
	// Pair is this host's view of a pair with a tiebreaker.
	Pair *api.Pair `json:"pair,omitempty"`
	// Recovering is set if this host is about to become the only voter.
	Recovering bool `json:"recovering,omitempty"`
	// Stopping is set from the moment at which this agent is told to end. It may wait for its turn for long.
	Stopping bool `json:"stopping,omitempty"`
	// Suspended is set while the vote of this host does not count: the others have to renew it.
	Suspended bool `json:"suspended,omitempty"`
	// CannotRecover is set if `relevo recover` would be refused on this host.
	CannotRecover bool `json:"lacks_ca_key,omitempty"`
	// DiskFailure is set if a disk of this host has failed.
	DiskFailure *cluster.DiskFailure `json:"disk_failure,omitempty"`
	// NoRoom is set if the disk of this host is too full for a vote.
	NoRoom bool `json:"no_room,omitempty"`
	// Unreachable lists the hosts that cannot be called, as far as this one knows. It may be among them.
	Unreachable []string `json:"unreachable,omitempty"`
	// Gone is the part of this master's control plane that was removed.
	Gone *controlplane.Obstacle `json:"gone,omitempty"`
	// NodeName is the name of this host in Kubernetes. It and Kubelet are sent on request only.
	NodeName string       `json:"node_name,omitempty"`
	Kubelet  host.Kubelet `json:"kubelet,omitzero"`
}

// summarize describes this host.
func (r *Reporter) summarize(ctx context.Context, req summaryRequest) Summary {
	s := Summary{
		Version:    r.cluster.Version,
		Role:       r.cluster.Role(),
		Term:       r.cluster.Term.Load(),
		Lease:      -1,
		Health:     r.parts.Monitor.Latest(),
		Conditions: r.parts.Monitor.Conditions(),
		Phase:      "none",
		Arbiter:    r.cluster.Quorum.Leader(),
		System:     r.systemID(),
		Recovering: r.cluster.Recovering.Load(),
		Stopping:   r.cluster.Stopping.Load(),
		Suspended:  r.cluster.Quorum.Suspended(),
		Unfit:      r.parts.Mastership.UnfitReason(),
	}
	if state := r.parts.Mastership.APIState(); state != nil {
		s.APIError = &state.Why
		s.APIFault = state.Fault
	}
	if v, err := r.cluster.OwnView(); err == nil && v.Includes(r.node) {
		s.View = &v
	}
	if c := r.cluster.Config.Candidate; c != nil {
		s.Kind = string(c.ControlPlane.Kind)
		if c.VIP != nil {
			s.VIP = c.VIP.Address.String()
			s.VIPPort = c.VIP.Port
		}
	}
	if req.Kubelet {
		s.NodeName = r.cluster.KubernetesNode()
		s.Kubelet = r.ownKubelet.Get(ctx, kubeletPatience, r.kubelet)
	}
	s.Pair = r.parts.Features.Pair.Describe()
	s.Gone = r.parts.Mastership.Gone()
	_, s.Findings = r.parts.Readiness.Obstacles()
	if f := r.boardFindings.Load(); f != nil {
		s.Board = *f
	}
	s.Address = r.address()
	s.Writes = r.parts.Synchronous.Writes()
	s.AcceptsManual = r.cluster.Live.Load().AcceptManualFailover
	s.Settings = r.alikeSettings()
	s.ARMv6 = health.Machine() == "armv6l"
	s.DiskFailure = r.cluster.DiskFailure()
	s.NoRoom = r.cluster.Quorum.NoRoom()
	s.Unreachable = r.cluster.Unreachable()
	if !r.cluster.StateDiskFailed() { // these would wait for the disk, or report its files as missing
		if backups := r.parts.Features.Backups; backups != nil {
			s.Backup = backups.Writer()
		}
		s.CannotRecover = r.parts.Membership.CannotRecover()
		if jobs := r.parts.Features.Jobs; jobs != nil {
			s.Leads = jobs.Leads()
		}
		s.Problems = reportable(r.ownProblems())
	}
	if f := r.cluster.InMemory; f != nil {
		s.Board = append(slices.Clip(s.Board), *f)
	}
	if snapshot, err := r.parts.Mastership.Snapshot(ctx); err == nil {
		r.addMastership(&s, snapshot)
	}
	return s
}

func (r *Reporter) addMastership(s *Summary, x mastership.Snapshot) {
	if x.Candidate {
		s.Phase = x.Phase.String()
	}
	if x.LeaseLeft > 0 {
		s.Lease = x.LeaseLeft.Seconds()
	}
	if x.Standby() {
		s.Standby = r.standby(x.Report)
	}
	s.Forecast = x.WireForecast()
}

// standby describes this host's copy of the datastore.
func (r *Reporter) standby(c lease.CandidateReport) *api.Standby {
	pos := r.host.Follower.Position()
	out := &api.Standby{
		Node:     r.node,
		Ready:    c.Ready,
		Why:      c.Why,
		Reason:   c.Reason,
		Priority: c.Priority,
		Never:    c.NeverPromote,
	}
	out.Version, _ = r.parts.Readiness.Obstacles()
	setReplicaLag(out, c, pos.HeadRevision)
	r.parts.Readiness.AddChecks(out)
	if r.host.Hot != nil {
		out.Hot, _, _ = r.host.Hot.Hot()
	}
	if out.Ready && pos.Err != "" {
		out.Reason = pos.Reason
		out.Why = pos.Err
	}
	return out
}

// AskAll returns the summaries of this host and of every other member that is alive. It takes at
// most 1.5 s.
func (r *Reporter) AskAll(ctx context.Context) (answers map[string]Summary, failed map[string]error) {
	return r.askAll(ctx, summaryRequest{}, awaitMute)
}

func (r *Reporter) askAll(ctx context.Context, req summaryRequest, patience patience) (answers map[string]Summary, failed map[string]error) {
	answers = map[string]Summary{}
	failed = map[string]error{}
	ctx, cancel := context.WithTimeout(ctx, cluster.SummaryLimit)
	defer cancel()
	var mu sync.Mutex
	own := make(chan Summary, 1)
	go func() { own <- r.summarize(ctx, req) }()
	var calls openCalls
	if patience == skipMute {
		defer time.AfterFunc(muteAfter, func() { calls.giveUpMute(r.cluster.Port.Knock) }).Stop()
	}
	r.cluster.ForEachLivePeer(func(node string) {
		var s Summary
		err := calls.run(ctx, node, func(ctx context.Context) error {
			return r.cluster.Port.PostJSON(ctx, node, cluster.PathSummary, req, &s)
		})
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err != nil:
			failed[node] = whyNoAnswer(node, err)
		case r.cluster.Port.Guest(node):
			answers[node] = sanitizeSummary(node, s.ofGuest())
		default:
			answers[node] = sanitizeSummary(node, s)
		}
	})
	answers[r.node] = <-own
	for node, s := range answers {
		converted := cluster.InClusterTime(r.cluster, node, s)
		// These two have the cluster's time already.
		converted.View = s.View
		converted.Backup = s.Backup
		answers[node] = converted
	}
	return answers, failed
}

// viewFrom works like [cluster.Directory.AgreedView] with answers that are there already.
func (r *Reporter) viewFrom(answers map[string]Summary) (cluster.View, error) {
	if r.cluster.RaftLeftBehind() {
		others := maps.Clone(answers)
		delete(others, r.node)
		if v := bestView(others); v.Arbiter != "" {
			return v, nil
		}
	}
	if v, err := r.cluster.OwnView(); err != nil || v.Includes(r.node) {
		return v, err
	}
	return bestView(answers), nil
}

func bestView(answers map[string]Summary) cluster.View {
	known := map[string]cluster.SummaryView{}
	for node, s := range answers {
		known[node] = cluster.SummaryView{Arbiter: s.Arbiter, View: s.View}
	}
	return cluster.BestView(known)
}

// whyNoAnswer returns why a member gave no answer, in words for people if it was too slow.
func whyNoAnswer(node string, err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%s does not answer within %v", node, cluster.SummaryLimit)
	}
	return inWords(err)
}

// ofGuest returns the part of a summary that a guest is believed.
func (s Summary) ofGuest() Summary {
	return Summary{
		Version:     s.Version,
		Role:        api.RoleGuest,
		Phase:       "none",
		Term:        s.Term,
		Lease:       -1,
		Health:      s.Health,
		Conditions:  s.Conditions,
		Board:       s.Board,
		System:      s.System,
		Arbiter:     s.Arbiter,
		DiskFailure: s.DiskFailure,
	}
}

// sanitizeSummary returns the summary that node has sent, with its size limited, and without claims about
// other members.
func sanitizeSummary(node string, s Summary) Summary {
	problems := s.Problems
	s.Problems = nil
	sanitize.All(&s, sanitize.MaxItems)
	sanitize.All(&problems, maxReported)
	s.Problems = problems
	if st := s.Standby; st != nil {
		st.Node = node
		(&readiness.Results{Verified: st.Verified, Rehearsed: st.Rehearsed}).SetNode(node)
	}
	if b := s.Backup; b != nil {
		b.Node = node
		b.Missing = ""
		b.Problems = limited(b.Problems)
		for i := range b.Problems {
			b.Problems[i].Severity = api.Warning
		}
	}
	if s.View != nil && !s.View.Includes(node) { // raft does not tell such a host
		s.View = nil
	}
	return s
}
