package peer

import (
	"crypto/x509"
	"errors"
	"net/http"
	"net/url"
	"slices"
)

// A guest is a member that sees the cluster and decides nothing in it. Both its certificate and
// the [Rules] say so, and either is enough. So a host that has not received the new rules yet
// treats it as a guest, and so does one to which it shows a certificate from an earlier
// membership on the same key. A relevo older than the feature does not know the URI's scheme and
// refuses guests everywhere.
const (
	nodeScheme  = "relevo"
	guestScheme = "relevo-guest"
)

// For returns the CA set to issue to guests, or to full members.
func (a *Authority) For(guest bool) *Authority {
	b := *a
	b.guests = guest
	return &b
}

// scheme returns the scheme of the URI in the certificates that a issues.
func (a *Authority) scheme() string {
	if a.guests {
		return guestScheme
	}
	return nodeScheme
}

// isGuestCert reports whether a certificate is a guest's.
func isGuestCert(cert *x509.Certificate) bool {
	return slices.ContainsFunc(cert.URIs, func(u *url.URL) bool { return u.Scheme == guestScheme })
}

// Guest reports whether this host is a guest.
func (i *Identity) Guest() bool { return i.guest(i.node, i.leaf()) }

// guest reports whether node, which showed cert, is a guest.
func (i *Identity) guest(node string, cert *x509.Certificate) bool {
	r := i.rules.Load()
	return cert == nil || isGuestCert(cert) || r != nil && r.Guests[node]
}

// Call describes what a guest asks for.
type Call struct {
	Node string
	// Proto is the protocol of the connection.
	Proto string
	// Request is the request on the connection; nil = the connection itself.
	Request *http.Request
}

// Guest reports whether a member is a guest, by the rules. For a member that the rules do not
// name yet the certificate counts that it showed this host last.
func (p *Port) Guest(node string) bool {
	if r := p.cfg.Identity.rules.Load(); r != nil && r.Keys[node] != nil {
		return r.Guests[node]
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.guests[node]
}

// noteGuest remembers whether node showed a guest's certificate. It may have joined a moment ago,
// before the rules name it.
func (p *Port) noteGuest(node string, cert *x509.Certificate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if delete(p.guests, node); isGuestCert(cert) {
		p.guests[node] = true
	}
}

var errGuest = errors.New("it is a guest, and guests may not do this")

// authorize decides whether a member may make a call. Full members may make all; for guests
// [PortConfig.Guests] decides.
func (p *Port) authorize(cert *x509.Certificate, c Call) error {
	switch {
	case !p.cfg.Identity.guest(c.Node, cert):
		return nil
	case p.cfg.Guests == nil:
		return errGuest
	}
	return p.cfg.Guests(c)
}

// authorizeCallee decides whether this host may talk to the node that it has just called. Guests
// serve requests like every member, but no other protocol: raft must not reach them.
func (p *Port) authorizeCallee(cert *x509.Certificate, c Call) error {
	p.noteGuest(c.Node, cert)
	if c.Proto == ProtoHTTP {
		return nil
	}
	return p.authorize(cert, c)
}

// serveRequest passes a request on if its sender may make it.
func (p *Port) serveRequest(w http.ResponseWriter, r *http.Request) {
	if !slices.Contains(p.cfg.Uploads, r.URL.Path) {
		r.Body = http.MaxBytesReader(w, r.Body, MaxBody)
	}
	if err := p.authorize(CertOf(r.Context()), Call{NodeOf(r), ProtoHTTP, r}); err != nil {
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
