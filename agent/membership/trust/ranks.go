package trust

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// A host's rank is the lower of two: that in its certificate, and that in the roster. So a demotion needs only the
// voters. A promotion also needs a certificate, which the server that was asked signs and hands over itself. No host
// can ask for one.

// The routes by which a server changes ranks.
const (
	PathRanks   = "/v1/trust/ranks"   // on the arbiter
	PathDuties  = "/v1/trust/duties"  // on the host
	PathPromote = "/v1/trust/promote" // on the host
)

// promoteLimit is how long a host may take to follow its promotion: to get the roster, and then the CA's key.
const promoteLimit = 30 * time.Second

type (
	// ranksRequest has the arbiter store ranks.
	ranksRequest struct {
		Servers  []string `json:"servers,omitempty"`
		Members  []string `json:"members,omitempty"`
		Restrict bool     `json:"restrict,omitempty"` // and begin the change to a restricted CA
		By       string   `json:"by"`
	}
	// duties tells what a host does that only a server can.
	duties struct {
		Duties []string `json:"duties,omitempty"`
		Cert   []byte   `json:"cert"` // DER
		HasKey bool     `json:"has_key,omitempty"`
	}
)

// pageUnit exists while the package relevo-web is installed.
const pageUnit = "/usr/lib/systemd/system/relevo-web.service"

// dutyCandidate is the one duty that a demotion does not end.
const dutyCandidate = "can run the control plane"

func (r *Registrar) handleDuties(context.Context, string, cluster.Empty) (duties, error) {
	out := duties{Cert: r.cluster.Identity.Certificate(), HasKey: r.cluster.HasCAKey()}
	add := func(has bool, duty string) {
		if has {
			out.Duties = append(out.Duties, duty)
		}
	}
	cfg := r.cluster.Live.Load()
	_, noPage := os.Stat(pageUnit)
	add(cfg.Candidate != nil, dutyCandidate)
	add(cfg.Backup.Folder != "", "writes backups")
	add(cfg.Updates.Window.Length > 0, "has an update window")
	add(noPage == nil && !r.cluster.Simulated, "has the web UI")
	return out, nil
}

// askDuties asks a member, which may be this host.
func (r *Registrar) askDuties(ctx context.Context, node string) (out duties, err error) {
	if node == r.node {
		return r.handleDuties(ctx, node, cluster.Empty{})
	}
	if m, _ := r.cluster.Member(node); m.Status != gossip.Alive {
		return out, errors.New("it is off, or cannot be reached")
	}
	err = r.cluster.Ask(ctx, node, PathDuties, cluster.Empty{}, &out)
	sanitize.All(&out.Duties, sanitize.MaxItems)
	return out, err
}

// storeRanks has the arbiter carry out a request.
func (r *Registrar) storeRanks(ctx context.Context, in ranksRequest) (api.Done, error) {
	if err := r.cluster.Arbiter.Await(ctx); err != nil {
		return api.Done{}, err
	}
	return cluster.CallArbiter(ctx, r.cluster.Arbiter, PathRanks, in, r.handleRanks)
}

func (r *Registrar) handleRanks(ctx context.Context, _ string, in ranksRequest) (d api.Done, err error) {
	demotion := quorum.SetRank(in.Members, quorum.RankMember, in.By)
	demotion.Force = !in.Restrict // Force revokes their tokens and credentials. Restricting ends all of those with the old CA.
	for _, c := range []quorum.Command{quorum.SetRank(in.Servers, quorum.RankServer, in.By), demotion} {
		if len(c.Nodes) == 0 {
			continue
		}
		if err := r.cluster.Quorum.Apply(ctx, c); err != nil {
			return d, err
		}
	}
	if !in.Restrict {
		return d, nil
	}
	if err := r.ApplyTrust(r.cluster.Quorum.State().Trust); err != nil {
		return d, err
	}
	return r.beginCA(ctx, in.By, true, d)
}

// findRanked returns the roster's entry of the host that an order names.
func (r *Registrar) findRanked(node string) (quorum.Enrolled, error) {
	member, enrolled := r.cluster.Roster().Trust().Member(node)
	switch {
	case !enrolled:
		return member, fmt.Errorf("%.70q is no member: `relevo members` lists them", node)
	case member.Guest:
		return member, fmt.Errorf("%s is a guest: `sudo relevo remove %[1]s`, and let it join again with another token", node)
	}
	return member, nil
}

// promote makes a member a server, and returns when that has the CA's key. It can be repeated after any interruption.
func (r *Registrar) promote(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	member, err := r.findRanked(o.To)
	if err != nil {
		return d, err
	}
	d.Text = o.To + " is a server already. `sudo relevo switchover " + o.To + "` makes a standby the master"
	d.Unchanged = true
	if member.Rank == "" {
		return d, nil
	}
	now, err := r.askDuties(ctx, o.To)
	if err != nil {
		return d, fmt.Errorf("promote %s: %w", o.To, err)
	}
	if now.HasKey && member.Rank == quorum.RankServer {
		return d, nil
	}
	if t := r.cluster.Roster().Trust(); t.CA.Stage == 2 && slices.Contains(t.AwaitingNewCert(), o.To) {
		return d, fmt.Errorf("promote %s: the CA is being changed; try again in a moment", o.To)
	}
	cert, err := r.certifyServer(ctx, member, now.Cert)
	if err != nil {
		return d, fmt.Errorf("promote %s: %w", o.To, err)
	}
	if _, err := r.storeRanks(ctx, ranksRequest{Servers: []string{o.To}, By: o.By}); err != nil {
		return d, err
	}
	err = wait.Retry(ctx, promoteLimit, func() error {
		var now duties
		if err := r.cluster.Ask(ctx, o.To, PathPromote, certifyReply{cert}, &now); err != nil || now.HasKey {
			return err
		}
		return errors.New("it has not got the CA's key")
	})
	if err != nil {
		return d, fmt.Errorf("the promotion of %s has not ended: %w; `journalctl -u relevo` there shows why, and the same command goes on", o.To, err)
	}
	return api.Done{Text: o.To + " is a server now: it has the CA's key, and root there is an admin", Term: d.Term}, nil
}

// certifyServer signs a server's certificate for the key of a member's present one.
func (r *Registrar) certifyServer(ctx context.Context, member quorum.Enrolled, der []byte) ([]byte, error) {
	ca, err := r.AwaitAuthority(ctx)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil || cert.Subject.CommonName != member.Node || !r.cluster.Roster().Has(member.Node, peer.KeySum(cert)) {
		return nil, errors.New("it shows the certificate of another host")
	}
	return ca.Promoted(cert)
}

// handlePromote takes a server's certificate, and tells how far this host has followed.
func (r *Registrar) handlePromote(ctx context.Context, from string, in certifyReply) (duties, error) {
	if !r.cluster.IsServer(r.node) { // With an older roster it would give the certificate back at once.
		wait.Wake(r.cluster.UnknownCaller)
		return duties{}, errors.New("it has not got the new roster")
	}
	if r.cluster.Identity.CertifiedRank() < peer.Server {
		if err := r.cluster.Identity.Renew(r.cluster.Config.Peer.PKIDir, in.Cert); err != nil {
			return duties{}, err
		}
	}
	wait.Wake(r.wake)
	return r.handleDuties(ctx, from, cluster.Empty{})
}

// demote makes a server a member. The host deletes the CA's key when it has a member's certificate.
func (r *Registrar) demote(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	member, err := r.findRanked(o.To)
	switch {
	case err != nil:
		return d, err
	case !r.cluster.Identity.Restricted():
		return d, errors.New("every host of this cluster is an admin until `sudo relevo restrict` ends that: type that first")
	case member.Rank == quorum.RankMember:
		return api.Done{Text: o.To + " is no server", Term: d.Term, Unchanged: true}, nil
	case o.To == r.node:
		return d, errors.New("a server cannot demote itself, so that one is always left: type this on another")
	}
	now, err := r.askDuties(ctx, o.To)
	if err != nil {
		return d, fmt.Errorf("demote %s: %w; `sudo relevo remove %[1]s` takes a lost host out", o.To, err)
	}
	if slices.Contains(now.Duties, dutyCandidate) {
		return d, fmt.Errorf("%s is a candidate, which has to be a server: first type `sudo relevo deploy undo %[1]s`, "+
			"or write `candidate: false` into its configuration and restart its agent", o.To)
	}
	if _, err := r.storeRanks(ctx, ranksRequest{Members: []string{o.To}, By: o.By}); err != nil {
		return d, err
	}
	d.Text = o.To + " is a member now, and the credentials and tokens that were created there are revoked. It has had the CA's key, so type `sudo relevo rotate ca`"
	if len(now.Duties) > 0 {
		d.Text += ". It " + strings.Join(now.Duties, " and ") + ": move that to a server"
	}
	return d, nil
}

// Problems returns what the status has to say of keys and ranks. It reads the roster, which every host has.
func (r *Registrar) Problems() []api.Problem {
	t := r.cluster.Roster().Trust()
	problems := r.rotationProblems(t)
	if r.cluster.IgnoresCandidate && r.cluster.Identity.Rank() == peer.Member {
		problems = append(problems, api.Problem{
			Severity: api.Warning,
			Code:     api.CodeCandidateIgnored,
			Values:   api.Values{Node: r.node},
			What:     r.node + " is configured as a candidate, but is no server",
			Why:      "a candidate has all keys and data of the cluster, so no host can make itself one",
			Do:       "type `sudo relevo promote " + r.node + "` on a server; or write `candidate: false` on " + r.node,
		})
	}
	switch {
	case t.CA.Stage != 0:
	case !r.cluster.Identity.Restricted():
		if len(t.Members) > 0 && len(r.notUpgraded()) == 0 {
			problems = append(problems, api.Problem{
				Severity: api.Warning,
				Code:     api.CodeUnrestricted,
				What:     "root on any member is an admin of the cluster",
				Why:      "the cluster was created by a release that gave every host all rights",
				Do:       "`sudo relevo restrict` shows what would change, and asks",
			})
		}
	case len(t.Exposed) > 0:
		names := api.SomeOf(slices.Compact(slices.Sorted(slices.Values(t.Exposed))))
		do := "type `sudo relevo rotate ca` on a server; credentials and browsers then need a new login"
		if r.requireSecondServer(t) != nil {
			do = "switch the other servers on, or remove them; then the CA can be changed"
		}
		problems = append(problems, api.Problem{
			Severity: api.Warning,
			Code:     api.CodeKeyExposed,
			Values:   api.Values{Node: names},
			What:     "the CA's key may still be on a disk that " + names + " had as a server",
			Why:      "whoever gets its disk can act as an admin",
			Do:       do,
		})
	}
	return problems
}
