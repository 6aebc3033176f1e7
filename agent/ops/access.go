package ops

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
)

// Limits of how long an access lasts.
const (
	minAccess = time.Minute
	MaxAccess = 10 * 366 * 24 * time.Hour
)

// AccessList returns all accesses. Raft tells them only to voters and candidates; another host asks
// the arbiter.
func (h *Handler) AccessList(ctx context.Context) (api.AccessList, error) {
	if h.cluster.Informed() {
		return h.handleAccessList(ctx, "", cluster.Empty{})
	}
	return cluster.CallArbiter(ctx, h.cluster.Arbiter, PathAccesses, cluster.Empty{}, h.handleAccessList)
}

func (h *Handler) handleAccessList(context.Context, string, cluster.Empty) (api.AccessList, error) {
	var out api.AccessList
	for _, x := range h.cluster.Quorum.State().Access {
		out.Access = append(out.Access, accessOf(x))
	}
	slices.SortStableFunc(out.Access, func(x, y api.Access) int { return cmp.Compare(x.Name, y.Name) })
	return out, nil
}

func accessOf(x quorum.Access) api.Access {
	return api.Access{Name: x.Name, Role: api.AccessRole(x.Role), Nodes: x.Nodes, Actions: x.Actions, Expires: x.Expires.UTC(), By: x.By, Created: x.At.UTC()}
}

// AccessOrder asks the arbiter, which has the CA's key, to create an access.
type AccessOrder struct {
	Request api.AccessRequest `json:"request"`
	By      string            `json:"by"`
}

// AccessCreate creates an access: the arbiter signs its certificate, and the voters agree on what it
// may do.
func (h *Handler) AccessCreate(ctx context.Context, r api.AccessRequest) (api.AccessCreated, error) {
	return h.createAccess(ctx, AccessOrder{r, h.sender(ctx)})
}

func (h *Handler) createAccess(ctx context.Context, o AccessOrder) (api.AccessCreated, error) {
	r := o.Request
	if err := CheckAccess(r); err != nil {
		return api.AccessCreated{}, err
	}
	if err := h.cluster.Arbiter.Await(ctx); err != nil {
		return api.AccessCreated{}, fmt.Errorf("create the access %s: %w", r.Name, err)
	}
	out, err := cluster.CallArbiter(ctx, h.cluster.Arbiter, PathIssue, o, h.handleAccessIssue)
	if err != nil {
		return out, fmt.Errorf("create the access %s: %w", r.Name, err)
	}
	out.Addresses = h.cluster.PeerAddrs() // this member first, since the person reaches it
	return out, nil
}

// handleAccessIssue creates an access on the arbiter.
func (h *Handler) handleAccessIssue(ctx context.Context, from string, in AccessOrder) (out api.AccessCreated, err error) {
	r := in.Request
	// The target is the same as in the record of the member that was asked. Otherwise the audit
	// would show the event twice.
	defer func() { h.audit.RecordForwarded(from, in.By, "access create", r.Target(), "", err) }()
	if err := checkSender(from, in.By); err != nil {
		return out, err
	}
	if err := CheckAccess(r); err != nil {
		return out, err
	}
	if !h.cluster.Quorum.IsLeader() {
		return out, cluster.ErrNoArbiter
	}
	until := h.cluster.Now().Add(time.Duration(r.Seconds) * time.Second).UTC().Truncate(time.Second)
	cert, ca, err := peer.IssueAccess(h.cluster.Config.Peer.PKIDir, r.Name, r.PublicKey, until)
	if err != nil {
		return out, fmt.Errorf("the arbiter, %s, cannot sign it: %w", h.node, err)
	}
	x := quorum.Access{Name: r.Name, Serial: peer.AccessSerial(cert), Role: string(r.Role), Nodes: r.Nodes, Actions: r.Actions, Expires: until, By: in.By, CA: quorum.CASum(ca.Raw)}
	if err := h.cluster.Quorum.Apply(ctx, quorum.GiveAccess(x)); err != nil {
		return out, err
	}
	x.At = h.cluster.Now()
	return api.AccessCreated{Access: accessOf(x), Cluster: h.cluster.Identity.Cluster(), CA: ca.Raw, Certificate: cert.Raw}, nil
}

// CheckAccess returns an error if a request for an access has a mistake.
func CheckAccess(r api.AccessRequest) error {
	if !slices.Contains(api.AccessRoles, r.Role) {
		return fmt.Errorf("%q is no role: use viewer, operator or admin", r.Role)
	}
	if r.Seconds > int64(MaxAccess/time.Second) || r.Seconds < int64(minAccess/time.Second) {
		return fmt.Errorf("an access lasts from %s to 10 years", config.Short(minAccess))
	}
	if len(r.PublicKey) != ed25519.PublicKeySize {
		return errors.New("the key is no ed25519 key")
	}
	for _, n := range r.Nodes {
		if err := peer.ValidNode(n); err != nil {
			return err
		}
	}
	for _, action := range r.Actions {
		if !slices.ContainsFunc(api.Rules, func(x api.Rule) bool { return x.Action == action }) {
			return fmt.Errorf("%q is no action that an access can be limited to: docs/reference/http-api.md lists them", action)
		}
		if err := (api.Who{Name: r.Name, Role: r.Role, Remote: true}).May(action, ""); err != nil {
			return err
		}
	}
	return nil
}

// revokeOrder asks the arbiter to end an access.
type revokeOrder struct {
	Revoke string `json:"revoke"` // its name
	By     string `json:"by"`
}

// AccessRevoke ends an access.
func (h *Handler) AccessRevoke(ctx context.Context, name string) (api.Done, error) {
	if _, err := cluster.CallArbiter(ctx, h.cluster.Arbiter, PathAccess, revokeOrder{Revoke: name, By: h.sender(ctx)}, h.handleAccessRevoke); err != nil {
		return api.Done{}, fmt.Errorf("revoke the access %s: %w", name, err)
	}
	return api.Done{Text: name + " is refused from now on, by every member that the voters reach", Term: h.cluster.Term.Load()}, nil
}

// handleAccessRevoke ends an access on the arbiter.
func (h *Handler) handleAccessRevoke(ctx context.Context, from string, in revokeOrder) (_ cluster.Empty, err error) {
	defer func() { h.audit.RecordForwarded(from, in.By, "access revoke", in.Revoke, "", err) }()
	if err := checkSender(from, in.By); err != nil {
		return cluster.Empty{}, err
	}
	return cluster.Empty{}, h.cluster.Quorum.Apply(ctx, quorum.RevokeAccess(in.Revoke, in.By))
}
