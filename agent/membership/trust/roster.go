package trust

import (
	"context"
	"errors"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Raft replicates the roster to voters and candidates. The other members, and hosts that were switched
// off, ask a server for it. The server's answer has a version and is signed with the CA's key.

// PathRoster is the route by which a member gets the signed roster.
const PathRoster = "/v1/trust/roll"

// rosterKind is the kind under which the CA signs a roster.
const rosterKind = "roll"

// askAgain is the time after which this host asks again for a newer roster.
const askAgain = 10 * time.Second

// followRoster puts every roster in force on which the voters agree, until ctx ends. It runs apart from
// maintain, whose calls to other members would delay it.
func (r *Registrar) followRoster(ctx context.Context) error {
	for {
		changed := r.cluster.Changed()
		if err := r.ApplyTrust(r.cluster.Quorum.State().Trust); err != nil {
			r.cluster.WarnOnce("the new roster could not be stored", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// ApplyTrust puts a roster from the replicated state in force, if it is newer than the present one.
func (r *Registrar) ApplyTrust(t quorum.Trust) error {
	if t.Version <= r.cluster.Roster().Version {
		return nil
	}
	roster := cluster.RosterOf(t)
	b, err := sanitize.JSON(roster)
	if err != nil {
		return err
	}
	return r.enforce(roster, cluster.SignedRoster{Roster: b})
}

// enforce puts a newer roster in force: first in memory, then on disk. s is the same roster as JSON,
// with signatures if a server sent it.
func (r *Registrar) enforce(roster cluster.Roster, s cluster.SignedRoster) error {
	r.enforcing.Lock()
	defer r.enforcing.Unlock()
	former := r.cluster.Roster()
	if roster.Version <= former.Version {
		return nil
	}
	rules, err := roster.Rules()
	if err != nil {
		return err
	}
	if !r.keepProvenCAs(&rules, former, roster) {
		return nil // it comes from an old part of the Raft log, or from an arbiter in wrong hands
	}
	r.cluster.Identity.SetRules(rules)
	r.cluster.SetRoster(roster)
	wait.Wake(r.wake)
	if len(s.Sigs) == 0 { // it comes from Raft
		r.auditJoins(former, roster)
	}
	for _, x := range roster.Removed {
		if slices.ContainsFunc(former.Removed, func(o quorum.Removed) bool { return o.Node == x.Node && o.At.Equal(x.At) }) {
			continue
		}
		if x.Node == r.node && !roster.Has(x.Node, r.cluster.Identity.KeySum()) {
			r.log.Error("this host was removed from the cluster: the others refuse it; it can join again with a token", "by", x.By, "why", x.Why)
			continue
		}
		r.log.Warn("a host was removed from the cluster: this host refuses it from now on", "node", x.Node, "by", x.By, "why", x.Why)
		r.cluster.Port.DropNode(x.Node)
	}
	r.cluster.Port.Recheck()
	if err := errors.Join(r.storeCAs(former, roster), r.useGossipKeys(roster.Gossip)); err != nil {
		return err
	}
	b, err := sanitize.JSON(s)
	if err != nil {
		return err
	}
	return durable.Replace(r.rosterPath(), b, 0o600)
}

// auditJoins records, on the arbiter, the members that are new in a roster or have another key.
func (r *Registrar) auditJoins(former, roster cluster.Roster) {
	if !r.cluster.Quorum.IsLeader() {
		return
	}
	for _, m := range roster.Members {
		by := "an invitation"
		switch {
		case former.Has(m.Node, m.Key):
			continue
		case m.Token != "":
			by = "the token " + m.Token
		case m.Node == r.node && r.cluster.Founder:
			by = "the founding of the cluster"
		}
		r.audit.Note(audit.Record{By: by, Action: "join", Target: m.Node, Outcome: api.Carried})
	}
}

// RosterRequest asks for a roster that is newer than version Have.
type RosterRequest struct {
	Have uint64 `json:"have"`
}

// HandleRoster returns the signed roster; it is empty if the caller has the newest. Only hosts with the
// CA's key can answer.
func (r *Registrar) HandleRoster(_ context.Context, _ string, in RosterRequest) (cluster.SignedRoster, error) {
	t := r.cluster.Quorum.State().Trust
	if t.Version <= in.Have {
		return cluster.SignedRoster{}, nil
	}
	r.mu.Lock()
	s := r.signed
	r.mu.Unlock()
	if s.Version == t.Version {
		return s, nil
	}
	cas, err := peer.LoadAuthorities(r.cluster.Config.Peer.PKIDir)
	if err != nil {
		return cluster.SignedRoster{}, errors.New("it does not have the CA's key")
	}
	b, err := sanitize.JSON(cluster.RosterOf(t))
	if err != nil {
		return cluster.SignedRoster{}, err
	}
	s = cluster.SignedRoster{Roster: b, Version: t.Version}
	for _, ca := range cas {
		s.Sigs = append(s.Sigs, ca.Sign(rosterKind, b))
	}
	r.mu.Lock()
	r.signed = s
	r.mu.Unlock()
	return s, nil
}

// askForRoster asks the servers for a newer roster if gossip mentions one, or if gossip shows no other
// member: the gossip key may have been changed while this host was away. Gossip is only a hint; a
// roster counts only with a signature by the CA.
func (r *Registrar) askForRoster(ctx context.Context) {
	have, hint, alone := r.cluster.Roster().Version, uint64(0), true
	for _, m := range r.cluster.Pool.Members() {
		if m.Node != r.node && m.Status == gossip.Alive {
			alone = false
			hint = max(hint, cluster.TagNumber(m.Tags[cluster.TagTrust]))
		}
	}
	if !alone && hint <= have {
		return
	}
	r.mu.Lock()
	due := time.Since(r.askedAt) >= askAgain
	if due {
		r.askedAt = time.Now()
	}
	r.mu.Unlock()
	if due {
		r.fetchRoster(ctx, hint, alone)
	}
}

// fetchRoster asks one server after the other, until this host has a newer roster, of the version hint at least.
func (r *Registrar) fetchRoster(ctx context.Context, hint uint64, alone bool) {
	have := r.cluster.Roster().Version
	for _, node := range r.cluster.Signers(alone) {
		var s cluster.SignedRoster
		if err := r.cluster.Ask(ctx, node, PathRoster, RosterRequest{r.cluster.Roster().Version}, &s); err != nil || len(s.Roster) == 0 {
			continue
		}
		roster, err := parseRoster(s.Roster)
		if err == nil && (len(s.Sigs) > cluster.MaxSignatures || !r.cluster.Identity.Signed(rosterKind, s.Roster, s.Sigs...)) {
			err = errors.New("the CA did not sign it")
		}
		if err == nil {
			err = r.enforce(roster, s)
		}
		if err != nil {
			r.cluster.WarnOnce("a list of the members from "+node+" was not accepted", err)
			continue
		}
		// A host that only claims to be a server can repeat an older signed roster: then the next one is asked.
		if now := r.cluster.Roster().Version; now > have && now >= hint {
			return
		}
	}
}
