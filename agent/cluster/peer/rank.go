package peer

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"slices"
)

// Rank tells what root on a host may do in the cluster. A host's certificate has its rank, so only the CA's key can
// raise it. The [Rules] can lower it at once, since a certificate cannot be taken back.
type Rank int

// The ranks, the lowest first.
const (
	Guest  Rank = iota // sees the cluster
	Member             // may also vote, run pods and keep copies of volumes
	Server             // has the CA's key, may be a candidate, and acts as an admin
)

func (r Rank) String() string { return [...]string{"guest", "member", "server"}[r] }

// schemes has the scheme of the URI in a certificate, by rank.
var schemes = []string{Guest: "relevo-guest", Member: "relevo-member", Server: "relevo"}

// restrictedUnit marks a CA that tells members from servers. As a part of the CA's certificate, nobody can undo it.
const restrictedUnit = "restricted"

// isRestricted reports whether ca tells members from servers. Those of release 9 and before do not: their key has been
// on every voter, and every host but a guest has a server's certificate.
func isRestricted(ca *x509.Certificate) bool {
	return slices.Contains(ca.Subject.OrganizationalUnit, restrictedUnit)
}

// Restricted reports whether the CA that issues tells members from servers. Then no host runs release 9.
func (i *Identity) Restricted() bool { return isRestricted(i.issuing()) }

// For returns the CA set to issue certificates of a rank.
func (a *Authority) For(rank Rank) *Authority {
	b := *a
	b.rank = rank
	if rank == Member && !isRestricted(a.cert) {
		b.rank = Server // release 9 refuses the scheme of a member
	}
	return &b
}

// RankOf returns the rank in a certificate.
func RankOf(cert *x509.Certificate) Rank {
	if cert == nil || len(cert.URIs) != 1 {
		return Guest
	}
	return Rank(max(0, slices.Index(schemes, cert.URIs[0].Scheme)))
}

// Rank returns the rank of this host.
func (i *Identity) Rank() Rank { return i.rank(i.node, i.leaf()) }

// CertifiedRank returns the rank in this host's certificate, which the rules may have lowered since.
func (i *Identity) CertifiedRank() Rank { return RankOf(i.leaf()) }

// Guest reports whether this host is a guest.
func (i *Identity) Guest() bool { return i.Rank() == Guest }

// rank returns the rank of node, which showed cert.
func (i *Identity) rank(node string, cert *x509.Certificate) Rank {
	if r := i.rules.Load(); r != nil {
		if limit, named := r.Ranks[node]; named {
			return min(limit, RankOf(cert))
		}
	}
	return RankOf(cert)
}

// Call describes a request of another host.
type Call struct {
	Node    string
	Rank    Rank
	Request *http.Request
}

// Rank returns a host's rank by the rules. For one that they do not name yet, the certificate counts that it showed
// last. The arbiter decides the rules, so this serves to choose whom to ask, and proves nothing: see [Port.CallerRank]
// and [FromServer] for that.
func (p *Port) Rank(node string) Rank {
	if r := p.cfg.Identity.rules.Load(); r != nil {
		if rank, named := r.Ranks[node]; named {
			return rank
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if rank, shown := p.lowRanks[node]; shown {
		return rank
	}
	return Server
}

// Guest reports whether [Port.Rank] takes a host for a guest.
func (p *Port) Guest(node string) bool { return p.Rank(node) == Guest }

// CallerRank returns the proven rank of the host whose request has the context ctx.
func (p *Port) CallerRank(ctx context.Context) Rank {
	node, _ := ctx.Value(nodeKey{}).(string)
	return p.cfg.Identity.rank(node, CertOf(ctx))
}

// noteRank remembers the rank in the certificate that node showed. It may have joined a moment ago, before the rules
// name it.
func (p *Port) noteRank(node string, cert *x509.Certificate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.lowRanks, node)
	if rank := RankOf(cert); rank < Server {
		p.lowRanks[node] = rank
	}
}

// authorizeConn decides whether this host and node, which showed cert, may speak a protocol. A guest makes and serves
// requests, which are checked one by one, and nothing else: raft must not reach it.
func (p *Port) authorizeConn(node, proto string, cert *x509.Certificate) error {
	p.noteRank(node, cert)
	if proto != ProtoHTTP && p.cfg.Identity.rank(node, cert) == Guest {
		return fmt.Errorf("%s is a guest in this cluster, and %s is nothing for guests", node, proto)
	}
	return nil
}

// ErrNoServer means that a host was not called, since its certificate or the rules make it less than a server.
var ErrNoServer = errors.New("it is no server, and cannot speak for the cluster")

type fromServerKey struct{}

// FromServer returns a context whose calls are sent only to a server. Others fail with [ErrNoServer].
func FromServer(ctx context.Context) context.Context {
	return context.WithValue(ctx, fromServerKey{}, true)
}

// needsServer reports whether only a server may get a request.
func (p *Port) needsServer(req *http.Request) bool {
	return req.Context().Value(fromServerKey{}) != nil || (p.cfg.OfServers != nil && p.cfg.OfServers(req.URL.Path))
}

// authorize decides whether a host may make a call.
func (p *Port) authorize(c Call) error {
	switch {
	case p.cfg.Authorize != nil:
		return p.cfg.Authorize(c)
	case c.Rank < Server:
		return fmt.Errorf("%s is a %s, and only servers may do this", c.Node, c.Rank)
	}
	return nil
}

// serveRequest passes a request on if its sender may make it.
func (p *Port) serveRequest(w http.ResponseWriter, r *http.Request) {
	if !slices.Contains(p.cfg.Uploads, r.URL.Path) {
		r.Body = http.MaxBytesReader(w, r.Body, MaxBody)
	}
	if err := p.authorize(Call{NodeOf(r), p.CallerRank(r.Context()), r}); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable) // the status of every refusal, see StatusError
		return
	}
	clock := &p.cfg.Identity.Clock
	clock.note(NodeOf(r), r.Header, !p.Guest(NodeOf(r)))
	if clock.Own != nil { // else net/http sets it
		w.Header().Set("Date", clock.Local().UTC().Format(http.TimeFormat))
	}
	p.cfg.Handler.ServeHTTP(w, r)
}
