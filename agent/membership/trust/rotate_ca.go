package trust

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/events/audit"
)

// The CA is changed in three steps, and the voters agree on each:
//
//  1. All members trust the new CA beside the old one.
//  2. The new CA issues, and every member gets a certificate by it, on the key that it has.
//  3. The old CA is not trusted any more.
//
// The arbiter takes the steps, and a server makes the new CA for it. Another arbiter can go on at any moment,
// because everything but the new CA's key is replicated. Two servers must have that key before the new CA
// issues. If the only host that has it is lost before, another new CA is made.
//
// During the change a certificate by the old CA counts only for members that have none by the new one,
// and only on the key in the roster. So from the first step on, a thief of the old CA's key can do
// nothing with it; and a member that was away can still come back, however late.

const caStages = 3

// PathNextCA is the route by which the arbiter has a server make a new CA.
const PathNextCA = "/v1/trust/next-ca"

type (
	nextCARequest struct {
		Restrict bool `json:"restrict,omitempty"`
	}
	// nextCA has certificates (DER), and no key.
	nextCA struct {
		Old   []byte `json:"old"`
		New   []byte `json:"new"`
		Cross []byte `json:"cross"`
	}
)

// storeCAs writes the trusted CAs to the disk, if they differ between two rosters. The later roster is
// in force already.
func (r *Registrar) storeCAs(former, roster cluster.Roster) error {
	was, now := former.CA, roster.CA
	if was.Stage == now.Stage && slices.EqualFunc(was.Certs, now.Certs, slices.Equal[[]byte]) {
		return nil
	}
	cas := r.cluster.Identity.TrustedCAs()
	r.log.Info("this host trusts other CAs now", "issuing", r.cluster.Identity.IssuingCA(), "cas", len(cas), "stage", now.Stage)
	dir := r.cluster.Config.Peer.PKIDir
	if err := peer.WriteCAs(dir, cas); err != nil {
		return fmt.Errorf("write the trusted CAs: %w", err)
	}
	if now.Stage > 0 {
		return nil
	}
	if was.Stage == 1 && slices.Equal(was.Certs[0], now.Certs[0]) {
		return peer.PruneAuthority(dir) // the change was cancelled: all certificates are as good as before
	}
	for _, n := range former.Trust().AwaitingNewCert() {
		if n != r.node {
			r.cluster.Port.DropNode(n)
		} else if r.cluster.Identity.Outdated() {
			r.log.Error("the CA was changed without this host: the others refuse it; it can join again with a token", "make_one_with", "relevo token create --replace "+r.node)
		}
	}
	return peer.PruneAuthority(dir)
}

// beginCA makes a new CA, which all members trust from now on, on the arbiter.
func (r *Registrar) beginCA(ctx context.Context, by string, restrict bool, d api.Done) (api.Done, error) {
	s := r.cluster.Quorum.State()
	switch t := s.Trust; {
	case t.CA.Stage != 0:
		return d, fmt.Errorf("the CA is being changed already: %s", r.caProgress(ctx, t))
	case r.cluster.Roster().Version < t.Version:
		return d, errors.New("the arbiter has just changed: try again in some seconds")
	}
	if err := r.requireSecondServer(s.Trust); err != nil {
		return d, err
	}
	if err := r.proposeCA(ctx, 0, by, restrict); err != nil {
		return d, err
	}
	d.Text = "the CA is being changed: `relevo rotate status` shows the progress"
	now := r.cluster.Now()
	var tokens []string
	for _, k := range s.Trust.Tokens {
		if !k.Revoked && k.Used < k.Uses && now.Before(k.Until) {
			tokens = append(tokens, k.ID)
		}
	}
	if len(tokens) > 0 {
		d.Text += ". A token names the CA, so these tokens are withdrawn: " + strings.Join(tokens, ", ")
	}
	var access []string
	for _, x := range s.Access {
		if now.Before(x.Expires) {
			access = append(access, x.Name)
		}
	}
	if len(access) > 0 {
		d.Text += ". The files of these accesses stop working with the old CA, create them again with `relevo access create`, or for a browser with `relevo web login`: " + strings.Join(access, ", ")
	}
	if away := r.away(); len(away) > 0 {
		d.Text += ". Until " + strings.Join(away, ", ") + " are back or removed, the old CA stays trusted for them, and for no other host"
	}
	return d, nil
}

// proposeCA makes a new CA, and has all members trust it beside the old one. stage is the present stage:
// 1 means that this CA takes the place of another new one.
func (r *Registrar) proposeCA(ctx context.Context, stage int, by string, restrict bool) error {
	ca, err := cluster.CallSigner(ctx, r.cluster, PathNextCA, nextCARequest{restrict}, r.handleNextCA)
	if err != nil {
		return fmt.Errorf("make a new CA: %w", err)
	}
	return r.cluster.Quorum.Apply(ctx, quorum.BeginCA(stage, ca.Old, ca.New, ca.Cross, by))
}

// handleNextCA makes a new CA for the arbiter, and keeps its key.
func (r *Registrar) handleNextCA(_ context.Context, from string, in nextCARequest) (nextCA, error) {
	if from != r.cluster.Quorum.Leader() {
		return nextCA{}, fmt.Errorf("%s is not the arbiter, as far as %s knows: try again in some seconds", from, r.node)
	}
	old, err := r.cluster.Authority()
	if err != nil {
		return nextCA{}, err
	}
	ca, cross, err := peer.NextAuthority(r.cluster.Config.Peer.PKIDir, in.Restrict)
	if err != nil {
		return nextCA{}, err
	}
	return nextCA{old.Certificate().Raw, ca.Raw, cross.Raw}, nil
}

// neededKeyCopies returns how many hosts must have the key of a new CA before it issues: two, unless there is only one
// server. In a cluster that is not restricted, the voters that are alive have it.
func neededKeyCopies(t quorum.Trust) int {
	servers := slices.DeleteFunc(slices.Clone(t.Members), func(m quorum.Enrolled) bool { return m.Rank != quorum.RankServer })
	return min(max(len(servers), 1), 2)
}

// requireSecondServer refuses a change of the CA that would wait in its first step, during which no token can be made.
func (r *Registrar) requireSecondServer(t quorum.Trust) error {
	away := slices.DeleteFunc(r.away(), func(node string) bool { return !r.cluster.IsServer(node) })
	if len(t.Servers())-len(away) < neededKeyCopies(t) {
		return fmt.Errorf("the key of a new CA must be on two servers, and %s is away: switch it on, or `sudo relevo remove` it", strings.Join(away, ", "))
	}
	return nil
}

// CancelCA cancels a change of the CA, on the arbiter. That is possible during the first step, when the
// new CA has issued nothing yet.
func (r *Registrar) CancelCA(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	if o.To != "ca" {
		return d, fmt.Errorf("only ca can be cancelled, not %q", o.To)
	}
	t := r.cluster.Quorum.State().Trust
	var err error
	if t.CA.Stage == 1 {
		if err = r.cluster.Quorum.Apply(ctx, quorum.CancelCA(t.CA, o.By)); err == nil {
			r.log.Warn("the change of the CA was cancelled", "by", o.By)
			r.timeline.Note("the change of the CA was cancelled by %s", o.By)
			d.Text = "the CA stays as it is: the new one has issued nothing, and is not trusted any more. The tokens that were withdrawn at the beginning stay withdrawn: `relevo token create` makes new ones"
			return d, nil
		}
		t = r.cluster.Quorum.State().Trust // the next step may have come in between
	}
	switch t.CA.Stage {
	case 0:
		return d, errors.New("the CA is not being changed: there is nothing to cancel")
	case 2:
		return d, errors.New("too late to cancel: the new CA issues, and members have certificates by it. The change ends when all members have one; `relevo rotate ca --finish` ends it without those that are missing. To replace the new CA, run `relevo rotate ca` again after that")
	}
	return d, err
}

// finishCA ends a change of the CA although members are missing, on the arbiter.
func (r *Registrar) finishCA(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	t := r.cluster.Quorum.State().Trust
	missing := t.AwaitingNewCert()
	switch t.CA.Stage {
	case 0:
		return d, errors.New("the CA is not being changed")
	case 1:
		return d, fmt.Errorf("the new CA does not issue yet: %s", r.caProgress(ctx, t))
	}
	if !o.Force {
		for _, n := range missing {
			if m, ok := r.cluster.Member(n); ok && m.Status == gossip.Alive {
				return d, fmt.Errorf("%s is online and has no certificate by the new CA yet: that takes some seconds. If it takes longer, its journal tells why (--force leaves it out: it would have to join again)", n)
			}
		}
	}
	if slices.Contains(missing, r.node) {
		return d, errors.New("the arbiter itself has no certificate by the new CA yet: try again in some seconds")
	}
	if err := r.cluster.Quorum.Apply(ctx, quorum.EndCA(t.CA)); err != nil {
		return d, err
	}
	d.Text = "the old CA is not trusted any more"
	if len(missing) > 0 {
		d.Text += fmt.Sprintf("; no certificate from the new CA on %s: each can join again with a token of its own, relevo token create --replace %s", strings.Join(missing, ", "), missing[0])
	}
	return d, nil
}

// rotateCA takes the next step of a change of the CA, on the arbiter.
func (r *Registrar) rotateCA(ctx context.Context) {
	t := r.cluster.Quorum.State().Trust
	if !r.cluster.Quorum.IsLeader() || t.CA.Stage == 0 || r.cluster.Roster().Version != t.Version {
		return
	}
	step := r.letNewCAIssue
	if t.CA.Stage == 2 {
		step = r.countRenewed
	}
	if err := step(ctx, t); err != nil && ctx.Err() == nil {
		r.cluster.WarnOnce("the change of the CA does not go on", err)
	}
}

// letNewCAIssue takes the second step, if all members that are alive trust the new CA, and enough servers,
// among them all that are alive, have its key.
func (r *Registrar) letNewCAIssue(ctx context.Context, t quorum.Trust) error {
	next, err := Fingerprint(t.CA.Certs[1])
	if err != nil {
		return err
	}
	members := t.Members
	if r.guestsHadTime(t.Version) {
		members = slices.DeleteFunc(slices.Clone(members), func(m quorum.Enrolled) bool { return m.Guest })
	}
	states, silent := r.MemberStates(ctx, members)
	if len(silent) > 0 {
		return nil
	}
	withKey := 0
	withoutKey := 0
	for node, s := range states {
		switch {
		case !r.cluster.IsServer(node):
		case slices.Contains(s.CAKeys, next):
			withKey++
		case len(s.CAKeys) > 0 || r.cluster.IsVoter(node):
			withoutKey++
		}
	}
	if withKey == 0 && withoutKey > 0 {
		r.log.Warn("the key of the new CA was lost with the host that made it: making another CA")
		restrict := slices.ContainsFunc(t.Members, func(m quorum.Enrolled) bool { return m.Rank != "" })
		return r.proposeCA(ctx, 1, t.CA.By, restrict)
	}
	if withoutKey > 0 || withKey < neededKeyCopies(t) {
		return nil
	}
	for _, s := range states {
		if !slices.Contains(s.CAs, next) {
			return nil
		}
	}
	if err := r.cluster.Quorum.Apply(ctx, quorum.ActivateCA(t.CA)); err != nil {
		return err
	}
	r.log.Warn("the new CA issues the certificates from now on", "ca", next)
	r.timeline.Note("had the new CA issue the certificates")
	return nil
}

// countRenewed records which members have a certificate by the new CA. If all have one, it takes the
// third step.
func (r *Registrar) countRenewed(ctx context.Context, t quorum.Trust) error {
	next, err := Fingerprint(t.CA.Certs[0])
	if err != nil {
		return err
	}
	missing := t.AwaitingNewCert()
	if len(missing) == 0 {
		if err := r.cluster.Quorum.Apply(ctx, quorum.EndCA(t.CA)); err != nil {
			return err
		}
		r.log.Warn("the CA was changed: every member has a certificate by the new one, and the old one is not trusted any more", "ca", next)
		r.timeline.Note("ended the change of the CA")
		r.audit.Note(audit.Record{By: "the arbiter", Action: "rotate ca", Outcome: api.Carried, Why: "every member has a certificate by the new CA"})
		return nil
	}
	ask := slices.DeleteFunc(slices.Clone(t.Members), func(m quorum.Enrolled) bool { return !slices.Contains(missing, m.Node) })
	states, _ := r.MemberStates(ctx, ask)
	var renewed []string
	for node, s := range states {
		if s.CA == next {
			renewed = append(renewed, node)
		}
	}
	if len(renewed) == 0 {
		return nil
	}
	return r.cluster.Quorum.Apply(ctx, quorum.RenewedBy(t.CA.Certs[0], renewed))
}

// Fingerprint returns the fingerprint of a CA's certificate (DER).
func Fingerprint(der []byte) (string, error) {
	ca, err := x509.ParseCertificate(der)
	if err != nil {
		return "", err
	}
	return peer.Fingerprint(ca), nil
}

// caProgress returns the present step of a change of the CA, and the members that have not followed.
func (r *Registrar) caProgress(ctx context.Context, t quorum.Trust) string {
	if t.CA.Stage == 1 {
		return "members begin to trust the new one; still to follow: " + cmp.Or(strings.Join(r.behind(ctx, t.Version), ", "), nobodyBehind)
	}
	return "the new one issues; without a certificate by it: " + cmp.Or(strings.Join(t.AwaitingNewCert(), ", "), nobodyBehind)
}

// caRotation returns the progress of a change of the CA for `relevo rotate status`.
func (r *Registrar) caRotation(ctx context.Context, s quorum.State) api.CARotation {
	t := s.Trust
	out := api.CARotation{Stage: t.CA.Stage, Stages: caStages, CA: r.cluster.Identity.IssuingCA()}
	if t.CA.Stage == 0 {
		return out
	}
	out.By, out.Since = t.CA.By, t.CA.At.UTC()
	out.Missing = t.AwaitingNewCert()
	for _, n := range out.Missing {
		if m, ok := r.cluster.Member(n); ok && m.Status == gossip.Alive || n == r.node {
			out.Behind = append(out.Behind, n)
		}
	}
	if t.CA.Stage == 1 {
		out.Behind = r.behind(ctx, t.Version)
	}
	newCA := quorum.CASum(t.CA.Certs[t.CA.Stage%2]) // the second at stage 1, the first at stage 2
	for _, x := range s.Access {
		if !slices.Equal(x.CA, newCA) && r.cluster.Now().Before(x.Expires) {
			out.Access = append(out.Access, x.Name)
		}
	}
	return out
}

// renewalTime is how long a member that is on may take to get a certificate by a new CA.
const renewalTime = 2 * time.Minute

// rotationProblems returns a problem for the status if a change of the CA waits for members that are off or late.
func (r *Registrar) rotationProblems(t quorum.Trust) []api.Problem {
	if t.CA.Stage != 2 {
		return nil
	}
	missing := slices.DeleteFunc(t.AwaitingNewCert(), func(node string) bool {
		member, _ := r.cluster.Member(node)
		return member.Status == gossip.Alive && r.cluster.Now().Sub(t.CA.At) < renewalTime
	})
	if len(missing) == 0 {
		return nil
	}
	names := strings.Join(missing, ", ")
	return []api.Problem{{
		Severity: api.Warning,
		Code:     api.CodeCAWaits,
		Values:   api.Values{Node: names},
		What:     "the CA is being changed, and waits for " + names,
		Why:      "the old CA stays trusted until every member has a certificate by the new one",
		Do:       "switch " + names + " on. If a host is gone for good: `sudo relevo remove HOST`, or `sudo relevo rotate ca --finish`, after which it needs a token to join again",
	}}
}
