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

// The limits of a credential's lifetime.
const (
	minCredentialLifetime = time.Minute
	MaxCredentialLifetime = 10 * 366 * 24 * time.Hour
)

// AccessList returns all credentials. Raft replicates them only to voters and candidates; any other host asks
// the arbiter.
func (h *Handler) AccessList(ctx context.Context) (api.AccessList, error) {
	if err := h.cluster.RequireServer(); err != nil {
		return api.AccessList{}, err
	}
	if h.cluster.ReceivesRaftLog() {
		return listOf(h.knownCredentials()), nil
	}
	return cluster.CallArbiter(ctx, h.cluster.Arbiter, PathListCredentials, cluster.Empty{}, h.handleListCredentials)
}

// handleListCredentials returns the credentials in this host's replicated state.
func (h *Handler) handleListCredentials(context.Context, string, cluster.Empty) (api.AccessList, error) {
	return listOf(h.cluster.Quorum.State().Access), nil
}

// listOf sorts credentials by name.
func listOf(credentials []quorum.Access) (list api.AccessList) {
	for _, credential := range credentials {
		list.Access = append(list.Access, toAPICredential(credential))
	}
	slices.SortStableFunc(list.Access, func(a, b api.Access) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

func toAPICredential(stored quorum.Access) api.Access {
	return api.Access{
		Name:    stored.Name,
		Role:    api.AccessRole(stored.Role),
		Nodes:   stored.Nodes,
		Actions: stored.Actions,
		Expires: stored.Expires.UTC(),
		By:      stored.By,
		Created: stored.At.UTC(),
	}
}

// IssueRequest asks the arbiter to store a credential.
type IssueRequest struct {
	Request api.AccessRequest `json:"request"`
	By      string            `json:"by"`
	// Signed is the credential as the server that was asked has signed it. In a cluster that is not restricted it is
	// nil: there the arbiter has the CA's key, and signs.
	Signed *quorum.Access `json:"signed,omitempty"`
}

// grantOf describes what a credential permits. Its certificate is bound to that, so an arbiter cannot widen it.
func grantOf(a api.Access) []byte {
	return fmt.Appendf(nil, "%q %q %q %q %d", a.Name, a.Role, a.Nodes, a.Actions, a.Expires.Unix())
}

// AccessCreate creates a credential: a server signs its certificate, and the voters agree on what it may do.
func (h *Handler) AccessCreate(ctx context.Context, request api.AccessRequest) (api.AccessCreated, error) {
	return h.createCredential(ctx, IssueRequest{Request: request, By: h.sender(ctx)})
}

// createCredential validates a request for a credential, and has the arbiter issue it.
func (h *Handler) createCredential(ctx context.Context, issue IssueRequest) (api.AccessCreated, error) {
	if err := cmp.Or(h.cluster.RequireServer(), ValidateCredentialRequest(issue.Request)); err != nil {
		return api.AccessCreated{}, err
	}
	if err := h.cluster.Arbiter.Await(ctx); err != nil {
		return api.AccessCreated{}, fmt.Errorf("create the access %s: %w", issue.Request.Name, err)
	}
	created, err := h.issueCredential(ctx, issue)
	if err != nil {
		return created, fmt.Errorf("create the access %s: %w", issue.Request.Name, err)
	}
	created.Addresses = h.cluster.PeerAddrs() // this member first, since the person reaches it
	return created, nil
}

// issueCredential has a credential signed, and stored by the arbiter.
func (h *Handler) issueCredential(ctx context.Context, issue IssueRequest) (api.AccessCreated, error) {
	if !h.cluster.Identity.Restricted() {
		return cluster.CallArbiter(ctx, h.cluster.Arbiter, PathIssueCredential, issue, h.handleIssueCredential)
	}
	if _, err := h.trust.AwaitAuthority(ctx); err != nil {
		return api.AccessCreated{}, err
	}
	credential, created, err := h.signCredential(issue)
	if err != nil {
		return created, err
	}
	issue.Signed = &credential
	if _, err := cluster.CallArbiter(ctx, h.cluster.Arbiter, PathIssueCredential, issue, h.handleIssueCredential); err != nil {
		return api.AccessCreated{}, err
	}
	return created, nil
}

// handleIssueCredential runs on the arbiter. It stores a new credential in the replicated state, and signs its
// certificate unless the sender has.
func (h *Handler) handleIssueCredential(ctx context.Context, from string, issue IssueRequest) (created api.AccessCreated, err error) {
	request := issue.Request
	// The target is the same as in the record of the member that was asked. Otherwise the audit
	// would show the event twice.
	defer func() { h.audit.RecordForwarded(from, issue.By, "access create", request.Target(), "", err) }()
	if err := checkSender(from, issue.By); err != nil {
		return created, err
	}
	if err := ValidateCredentialRequest(request); err != nil {
		return created, err
	}
	if !h.cluster.Quorum.IsLeader() {
		return created, cluster.ErrNoArbiter
	}
	if issue.Signed != nil {
		return created, h.cluster.Quorum.Apply(ctx, quorum.GiveAccess(*issue.Signed))
	}
	credential, signed, err := h.signCredential(issue)
	if err != nil {
		return created, err
	}
	if err := h.cluster.Quorum.Apply(ctx, quorum.GiveAccess(credential)); err != nil {
		return created, err
	}
	return signed, nil
}

// signCredential signs the certificate of a new credential, which permits nothing until the credential is stored.
func (h *Handler) signCredential(issue IssueRequest) (quorum.Access, api.AccessCreated, error) {
	request := issue.Request
	now := h.cluster.Now()
	until := now.Add(time.Duration(request.Seconds) * time.Second).UTC().Truncate(time.Second)
	credential := quorum.Access{
		Name:    request.Name,
		Role:    string(request.Role),
		Nodes:   request.Nodes,
		Actions: request.Actions,
		Expires: until,
		By:      issue.By,
	}
	cert, ca, err := peer.IssueAccess(h.cluster.Config.Peer.PKIDir, request.Name, request.PublicKey, until, grantOf(toAPICredential(credential)))
	if err != nil {
		return quorum.Access{}, api.AccessCreated{}, fmt.Errorf("%s cannot sign it: %w", h.node, err)
	}
	credential.Serial = peer.AccessSerial(cert)
	credential.CA = quorum.CASum(ca.Raw)
	created := api.AccessCreated{Access: toAPICredential(credential), Cluster: h.cluster.Identity.Cluster(), CA: ca.Raw, Certificate: cert.Raw}
	created.Access.Created = now.UTC()
	return credential, created, nil
}

// ValidateCredentialRequest validates the role, lifetime, key, hosts and actions of a request for a credential.
func ValidateCredentialRequest(request api.AccessRequest) error {
	if !slices.Contains(api.AccessRoles, request.Role) {
		return fmt.Errorf("%q is no role: use viewer, operator or admin", request.Role)
	}
	if request.Seconds > int64(MaxCredentialLifetime/time.Second) || request.Seconds < int64(minCredentialLifetime/time.Second) {
		return fmt.Errorf("an access lasts from %s to 10 years", config.Short(minCredentialLifetime))
	}
	if len(request.PublicKey) != ed25519.PublicKeySize {
		return errors.New("the key is no ed25519 key")
	}
	for _, n := range request.Nodes {
		if err := peer.ValidNode(n); err != nil {
			return err
		}
	}
	for _, action := range request.Actions {
		if !slices.ContainsFunc(api.Rules, func(rule api.Rule) bool { return rule.Action == action }) {
			return fmt.Errorf("%q is no action that an access can be limited to: docs/reference/http-api.md lists them", action)
		}
		owner := api.Who{Name: request.Name, Role: request.Role, Remote: true}
		if err := owner.May(action, ""); err != nil {
			return err
		}
	}
	return nil
}

// revokeRequest asks the arbiter to revoke a credential.
type revokeRequest struct {
	Revoke string `json:"revoke"` // its name
	By     string `json:"by"`
}

// AccessRevoke has the arbiter revoke the credential with the given name. A revoked credential leaves no trace, so
// the answer to a repeat is also that to a mistyped name.
func (h *Handler) AccessRevoke(ctx context.Context, name string) (api.Done, error) {
	if err := h.cluster.RequireServer(); err != nil {
		return api.Done{}, err
	}
	wasProvisional := h.provisional.revoke(name)
	list, err := cluster.CallArbiter(ctx, h.cluster.Arbiter, PathListCredentials, cluster.Empty{}, h.handleListCredentials)
	isAgreed := slices.ContainsFunc(list.Access, func(a api.Access) bool { return a.Name == name })
	if wasProvisional && !isAgreed {
		return api.Done{Text: name + " is refused from now on", Term: h.cluster.Term.Load()}, nil
	}
	if err == nil && !isAgreed {
		text := fmt.Sprintf("there is no access called %.70q: `relevo access list` shows those that are still valid", name)
		return api.Done{Text: text, Term: h.cluster.Term.Load(), Unchanged: true}, nil
	}
	request := revokeRequest{Revoke: name, By: h.sender(ctx)}
	if _, err := cluster.CallArbiter(ctx, h.cluster.Arbiter, PathRevokeCredential, request, h.handleRevokeCredential); err != nil {
		return api.Done{}, fmt.Errorf("revoke the access %s: %w", name, err)
	}
	return api.Done{Text: name + " is refused from now on, by every member that the voters reach", Term: h.cluster.Term.Load()}, nil
}

// handleRevokeCredential runs on the arbiter, and revokes a credential in the replicated state.
func (h *Handler) handleRevokeCredential(ctx context.Context, from string, request revokeRequest) (_ cluster.Empty, err error) {
	defer func() { h.audit.RecordForwarded(from, request.By, "access revoke", request.Revoke, "", err) }()
	if err := checkSender(from, request.By); err != nil {
		return cluster.Empty{}, err
	}
	return cluster.Empty{}, h.cluster.Quorum.Apply(ctx, quorum.RevokeAccess(request.Revoke, request.By))
}
