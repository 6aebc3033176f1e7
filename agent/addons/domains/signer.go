package domains

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/cluster"
)

var errNoSigner = errors.New("no server signs for this domain: `relevo members` shows whether one is alive and upgraded")

// settling is how long an agent needs after its start to learn the services of the members.
const settling = 3 * time.Second

type signerCache struct {
	mu    sync.Mutex
	last  string                // the member that answered
	certs map[string]credential // by peering
}

// credential is this agent's certificate for a peering. Its key is never stored.
type credential struct {
	tls tls.Certificate
	ca  ed25519.PublicKey
}

// askSigner calls local, and the other servers if that fails.
func askSigner[In, Out any](ctx context.Context, e *Manager, path string, in In, local func(context.Context, string, In) (Out, error)) (Out, error) {
	out, err := local(ctx, e.node, in)
	if err == nil {
		return out, nil
	}
	e.signer.mu.Lock()
	last := e.signer.last
	e.signer.mu.Unlock()
	for _, node := range cluster.PutFirst(last, e.cluster.Signers(false)) {
		if err = e.cluster.Ask(ctx, node, path, in, &out); err == nil {
			e.signer.mu.Lock()
			defer e.signer.mu.Unlock()
			e.signer.last = node
			return out, nil
		}
	}
	return out, fmt.Errorf("%w (%v)", errNoSigner, err)
}

type certifyRequest struct {
	Peering string            `json:"peering"`
	Key     ed25519.PublicKey `json:"key"`
}

type certifyReply struct {
	Chain [][]byte          `json:"chain"` // see peer.VerifyPeering
	CA    ed25519.PublicKey `json:"ca"`
}

func (e *Manager) handleCertify(_ context.Context, _ string, in certifyRequest) (certifyReply, error) {
	ca, err := e.cluster.Authority()
	if err != nil {
		return certifyReply{}, err
	}
	cert, err := ca.CertifyPeering(in.Peering, in.Key)
	changes := e.cluster.Roster().CA
	chain := append([][]byte{cert}, changes.Past...)
	if changes.Stage == 2 { // before that the change can be cancelled
		chain = append(chain, changes.Cross)
	}
	return certifyReply{chain, ca.PublicKey()}, err
}

// certificate returns this agent's certificate for a peering, by the CA that issues now.
func (e *Manager) certificate(ctx context.Context, id string) (credential, error) {
	s := &e.signer
	s.mu.Lock()
	c := s.certs[id]
	s.mu.Unlock()
	if c.ca.Equal(e.cluster.Identity.IssuingKey()) {
		return c, nil
	}
	pub, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return c, err
	}
	reply, err := askSigner(ctx, e, PathCertify, certifyRequest{id, pub}, e.handleCertify)
	if err != nil {
		return c, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.certs == nil || len(s.certs) > 4*peering.MaxDomains {
		s.certs = map[string]credential{}
	}
	s.certs[id] = credential{tls.Certificate{Certificate: reply.Chain, PrivateKey: key}, reply.CA}
	return s.certs[id], nil
}

// signRequest has what the agent at a connection contributes to a list. The signer adds the content.
type signRequest struct {
	Peering    string        `json:"peering"`
	Connection []byte        `json:"connection"`
	Sequence   uint64        `json:"sequence"`
	Clock      time.Duration `json:"clock"` // these two are from the other domain's last message
	Have       string        `json:"have"`
	Proved     bool          `json:"proved"` // the other domain has shown a list on this connection
}

type signReply struct {
	peering.Signed
	CA ed25519.PublicKey `json:"ca"`
}

func (e *Manager) handleSign(_ context.Context, _ string, in signRequest) (signReply, error) {
	r, _ := e.book().Find(in.Peering)
	if !r.Accepted() {
		return signReply{}, fmt.Errorf("%s does not know this peering", e.node)
	}
	ca, err := e.cluster.Authority()
	if err != nil {
		return signReply{}, err
	}
	l := peering.List{Peering: r.ID, Connection: in.Connection, Sequence: in.Sequence, End: in.Clock + peering.Life, Revoked: r.Ended != ""}
	if l.Revoked || !in.Proved || time.Since(e.cluster.Started) < settling {
		return signReply{l.Sign(ca), ca.PublicKey()}, nil
	}
	v := e.view.Load()
	l.Services, l.Addrs = v.digest, e.ownAddrs()
	out := signReply{l.Sign(ca), ca.PublicKey()}
	if in.Have != v.digest {
		out.Services = v.published
	}
	return out, nil
}

// ownAddrs lists where this domain can be called. Members that are off stay in it: so it tells nothing of their
// health, and the other domain has nothing to store when one fails.
func (e *Manager) ownAddrs() (out []string) {
	for _, m := range e.cluster.Roster().Members {
		if addr, err := e.cluster.Resolve(m.Node); err == nil && e.cluster.IsServer(m.Node) {
			out = append(out, addr)
		}
	}
	slices.Sort(out)
	return out[:min(len(out), peering.MaxAddrs)]
}
