package mastership

import (
	"context"
	"fmt"
	"net/netip"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
)

// PathProbe is the path of the call that reports the result of a probe to the arbiter.
const PathProbe = "/v1/probe"

// probeResult reports to the arbiter whether a host reaches the API of the master.
type probeResult struct {
	Term uint64 `json:"term"`
	OK   bool   `json:"ok"`
	Ever bool   `json:"ever"` // this host has reached an API of the cluster before
	Why  string `json:"why,omitempty"`
	lease.Sightings
}

// sightings records this host's successful probes of the master's API (R5).
type sightings struct {
	lastAt        lease.Time // when the last probe succeeded; 0 = never
	term          uint64     // the master's term at that time
	count         int        // successful probes in that term
	inEarlierTerm bool       // a probe succeeded in an earlier term, too
}

// record counts a successful probe of the API of term.
func (s *sightings) record(now lease.Time, term uint64) {
	if term != s.term {
		*s = sightings{term: term, inEarlierTerm: s.lastAt != 0}
	}
	s.lastAt = now
	s.count++
}

// summary returns for how long this host has reached the API of term, and the time since it last reached any API. Each
// successful probe counts as one period.
func (s *sightings) summary(now lease.Time, term uint64, period time.Duration) lease.Sightings {
	switch {
	case s.lastAt == 0:
		return lease.Sightings{}
	case term != s.term:
		return lease.Sightings{MissedFor: now - s.lastAt, Watched: true}
	}
	return lease.Sightings{MissedFor: now - s.lastAt, ReachedFor: time.Duration(s.count) * period, Watched: s.inEarlierTerm}
}

// maxReasonBytes limits a reason that goes to the arbiter, in bytes.
const maxReasonBytes = 200

// probeMaster probes the API of the present master at intervals, through the network as a client does, and
// reports to the arbiter. An API that works on its own host and that no other host reaches is of no use. Every
// host that votes or is a candidate runs it.
func (s *Supervisor) probeMaster(ctx context.Context) error {
	if s.cluster.Config.Candidate == nil && !s.cluster.Config.Voter {
		return nil
	}
	timings := lease.Timings{TTL: s.cluster.Config.LeaseTTL}
	state := probeState{prober: newProber(s.caFile()), period: timings.ProbeInterval(), loggedReachable: true}
	defer state.prober.close()
	ticker := time.NewTicker(state.period)
	defer ticker.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-ticker.C:
			s.probeAndReport(ctx, &state)
		}
	}
	return nil
}

// probeState is what probeMaster keeps from one probe to the next.
type probeState struct {
	prober          *prober
	period          time.Duration
	last            probeResult
	lastTarget      string
	seen            sightings
	loggedReachable bool // whether the timeline last showed the API as reachable
}

// probeAndReport probes the master's API once, if there is one to probe, and sends the result to the arbiter.
func (s *Supervisor) probeAndReport(ctx context.Context, state *probeState) {
	term, master, target := s.probeTarget()
	unreachable := s.cluster.IsUnreachable(master)
	if target == "" && unreachable && term == state.last.Term {
		target = state.lastTarget // the master has stopped, and the choice of its successor rests on these probes (R5)
	}
	if target == "" {
		return
	}
	state.lastTarget = target
	if unreachable {
		state.prober.close() // the kept connection would pass a firewall that locks new clients out
	}
	err := s.probeAPI(ctx, state.prober, target)
	if ctx.Err() != nil {
		return
	}
	result := probeResult{Term: term, OK: err == nil, Ever: state.last.Ever || err == nil}
	if err != nil {
		result.Why = sanitize.Text(err.Error(), maxReasonBytes)
	} else {
		state.seen.record(s.cluster.Clock(), term)
	}
	result.Sightings = state.seen.summary(s.cluster.Clock(), term, state.period)
	result.Unreachable = unreachable
	termChanged := state.last.Term != 0 && state.last.Term != term
	if result.Ever && (result.OK != state.loggedReachable || termChanged) {
		state.loggedReachable = result.OK
		if result.OK {
			s.timeline.Note("reaches the API of %s at %s", master, target)
		} else {
			s.timeline.Note("does not reach the API of %s at %s: %s", master, target, result.Why)
		}
	}
	state.last = result
	ctx, cancel := context.WithTimeout(ctx, s.cluster.Config.LeaseTTL/3)
	defer cancel()
	if _, err := cluster.CallArbiter(ctx, s.cluster.Arbiter, PathProbe, result, s.handleProbe); err != nil {
		s.log.Debug("the result of a probe is not delivered", "err", err)
	}
}

// probeAPI returns nil if target is a valid address and the API there answers in time.
func (s *Supervisor) probeAPI(ctx context.Context, p *prober, target string) error {
	if err := validateEndpoint(target); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, s.cluster.Patience()/2)
	defer cancel()
	if s.overrides.Probe != nil {
		return s.overrides.Probe(ctx, target)
	}
	return p.probe(ctx, target)
}

// probeTarget returns the agreed term, its holder, and where that host says its API is. target is "" if
// there is nothing to probe: this host is the master, or the holder is still being promoted.
func (s *Supervisor) probeTarget() (term uint64, master, target string) {
	state := s.cluster.Quorum.State()
	m, known := s.cluster.Member(state.Holder)
	if known && !state.Released && state.Holder != s.node && m.Tags[cluster.TagTerm] == strconv.FormatUint(state.Term, 10) {
		target = m.Tags[cluster.TagAPI]
	}
	return state.Term, state.Holder, target
}

// handleProbe passes the result of a host's probe to the arbiter's state machine.
func (s *Supervisor) handleProbe(ctx context.Context, from string, in probeResult) (cluster.Empty, error) {
	if len(in.Why) > maxReasonBytes {
		return cluster.Empty{}, fmt.Errorf("the reason has %d bytes, at most %d are allowed", len(in.Why), maxReasonBytes)
	}
	s.Post(ctx, lease.Probed{
		From:      from,
		Term:      in.Term,
		OK:        in.OK,
		Ever:      in.Ever,
		Why:       in.Why,
		Sightings: in.Sightings,
	})
	return cluster.Empty{}, nil
}

// validateEndpoint refuses a gossiped tag that is not just an address and a port.
func validateEndpoint(s string) error {
	endpoint, err := netip.ParseAddrPort(s)
	if addr := endpoint.Addr(); err != nil || !addr.IsValid() || addr.IsMulticast() || addr.IsUnspecified() {
		return fmt.Errorf("%.60q is no address of an API", s)
	}
	return nil
}

// caFile returns the file with the API's CA; "" on a host that is no candidate, which has none.
func (s *Supervisor) caFile() string {
	if s.cluster.Config.Candidate == nil {
		return ""
	}
	return s.cluster.Config.Candidate.ControlPlane.API.CAFile
}
