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

// PathProbe is the path of the call that tells the arbiter what a probe found.
const PathProbe = "/v1/probe"

// probeResult tells the arbiter whether a host reaches the API of the master.
type probeResult struct {
	Term uint64 `json:"term"`
	OK   bool   `json:"ok"`
	Ever bool   `json:"ever"` // this host has reached an API of the cluster before
	Why  string `json:"why,omitempty"`
	lease.Sightings
}

// sightings holds when this host has reached the API.
type sightings struct {
	at      lease.Time // the last time; 0 = never
	term    uint64     // of that API
	times   int        // in that term
	earlier bool       // also in a term before
}

func (s *sightings) note(now lease.Time, term uint64) {
	if term != s.term {
		*s = sightings{term: term, earlier: s.at != 0}
	}
	s.at = now
	s.times++
}

// of sums them up for a term. Each stands for the time from one probe to the next.
func (s *sightings) of(now lease.Time, term uint64, period time.Duration) lease.Sightings {
	switch {
	case s.at == 0:
		return lease.Sightings{}
	case term != s.term:
		return lease.Sightings{MissedFor: now - s.at, Watched: true}
	}
	return lease.Sightings{MissedFor: now - s.at, ReachedFor: time.Duration(s.times) * period, Watched: s.earlier}
}

// maxWhy limits a reason that goes to the arbiter, in bytes.
const maxWhy = 200

// probeMaster asks the API of the present master now and then, through the network as a client does, and
// tells the arbiter. An API that works on its own host and that no other host reaches is of no use. Every
// host that votes or is a candidate does this.
func (s *Supervisor) probeMaster(ctx context.Context) error {
	if s.cluster.Config.Candidate == nil && !s.cluster.Config.Voter {
		return nil
	}
	p := newProber(s.caFile())
	defer p.close()
	probe := s.overrides.Probe
	if probe == nil {
		probe = p.probe
	}
	period := lease.Timings{TTL: s.cluster.Config.LeaseTTL}.Probe()
	t := time.NewTicker(period)
	defer t.Stop()
	var last probeResult
	var lastTarget string
	var seen sightings
	reached := true // as the timeline has it
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		term, master, target := s.probeTarget()
		unreachable := s.cluster.IsUnreachable(master)
		if target == "" && unreachable && term == last.Term {
			target = lastTarget // it has stopped, and the choice of its successor rests on these probes (R5)
		}
		if target == "" {
			continue
		}
		lastTarget = target
		if unreachable {
			p.close() // the kept connection would pass a firewall that locks new clients out
		}
		err := validEndpoint(target)
		if err == nil {
			probeCtx, cancel := context.WithTimeout(ctx, s.cluster.Patience()/2)
			err = probe(probeCtx, target)
			cancel()
		}
		if ctx.Err() != nil {
			return nil
		}
		result := probeResult{Term: term, OK: err == nil, Ever: last.Ever || err == nil}
		if err != nil {
			result.Why = sanitize.Text(err.Error(), maxWhy)
		} else {
			seen.note(s.cluster.Clock(), term)
		}
		result.Sightings = seen.of(s.cluster.Clock(), term, period)
		result.Unreachable = unreachable
		if result.Ever && (result.OK != reached || last.Term != 0 && last.Term != term) {
			if reached = result.OK; reached {
				s.timeline.Note("reaches the API of %s at %s", master, target)
			} else {
				s.timeline.Note("does not reach the API of %s at %s: %s", master, target, result.Why)
			}
		}
		last = result
		callCtx, cancel := context.WithTimeout(ctx, s.cluster.Config.LeaseTTL/3)
		_, err = cluster.CallArbiter(callCtx, s.cluster.Arbiter, PathProbe, result, s.handleProbe)
		cancel()
		if err != nil {
			s.log.Debug("the result of a probe is not delivered", "err", err)
		}
	}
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

// handleProbe takes the result of a host's probe on the arbiter.
func (s *Supervisor) handleProbe(ctx context.Context, from string, in probeResult) (cluster.Empty, error) {
	if len(in.Why) > maxWhy {
		return cluster.Empty{}, fmt.Errorf("the reason has %d bytes, at most %d are allowed", len(in.Why), maxWhy)
	}
	s.Post(ctx, lease.Probed{From: from, Term: in.Term, OK: in.OK, Ever: in.Ever, Why: in.Why, Sightings: in.Sightings})
	return cluster.Empty{}, nil
}

// validEndpoint refuses a gossiped tag that is not just an address and a port.
func validEndpoint(s string) error {
	if ap, err := netip.ParseAddrPort(s); err != nil || !ap.Addr().IsValid() || ap.Addr().IsMulticast() || ap.Addr().IsUnspecified() {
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
