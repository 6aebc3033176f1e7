package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net/url"
)

// ProtoDomain is the protocol between the agents of two domains; see package peering. Nothing else on the
// port accepts its certificates.
const ProtoDomain = "relevo-domain/1"

// peeringScheme is that of the URI in a peering's certificate: relevo-peering://ID.
const peeringScheme = "relevo-peering"

// Limits of connections from other domains, which never take a member's place.
const (
	maxDomainConns = 64
	maxPerPeering  = 4
)

// DomainServer answers the agents of other domains. They name the ID of a peering as the server name.
type DomainServer interface {
	// TLS returns the configuration for the connections of a peering.
	TLS(ctx context.Context, peering string) (*tls.Config, error)
	// Serve uses a connection until it fails or ctx ends. It calls admit when the caller has proved who it
	// is: until then the connection counts as an unfinished handshake.
	Serve(ctx context.Context, c *tls.Conn, admit func() error) error
}

// CertifyPeering issues a certificate (DER) that is good for one peering. It names no host.
func (a *Authority) CertifyPeering(id string, pub ed25519.PublicKey) ([]byte, error) {
	if len(pub) != ed25519.PublicKeySize {
		return nil, errors.New("the key is no ed25519 key")
	}
	return x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: serial(), Subject: pkix.Name{CommonName: "peering " + id},
		NotBefore: a.cert.NotBefore, NotAfter: notAfter, KeyUsage: x509.KeyUsageDigitalSignature,
		URIs: []*url.URL{{Scheme: peeringScheme, Host: id}},
	}, a.cert, pub, a.key)
}

// PublicKey returns the key by which other domains know this CA.
func (a *Authority) PublicKey() ed25519.PublicKey { return a.key.Public().(ed25519.PublicKey) }

// IssuingKey returns the public key of the CA that issues certificates now.
func (i *Identity) IssuingKey() ed25519.PublicKey { return i.issuing().PublicKey.(ed25519.PublicKey) }

// SignedBy reports whether sig is the result of [Authority.Sign] by the CA with this key.
func SignedBy(ca ed25519.PublicKey, what string, statement, sig []byte) bool {
	return len(ca) == ed25519.PublicKeySize && ed25519.Verify(ca, signed(what, statement), sig)
}

// VerifyPeering checks the certificates that another domain shows: that of the peering, then the cross
// certificates of its changes of CA, the oldest first. It returns the CA that issued the first one, and how
// many changes after the known CA that came.
func VerifyPeering(chain []*x509.Certificate, id string, known ed25519.PublicKey) (ca ed25519.PublicKey, changes uint64, err error) {
	if len(chain) == 0 || len(chain) > 1+maxCrosses || len(known) != ed25519.PublicKeySize ||
		len(chain[0].URIs) != 1 || chain[0].URIs[0].String() != peeringScheme+"://"+id {
		return nil, 0, errors.New("it shows no certificate of this peering")
	}
	ca = known
	issued := func(c *x509.Certificate) bool { return ed25519.Verify(ca, c.RawTBSCertificate, c.Signature) }
	for crosses := chain[1:]; !issued(chain[0]); crosses = crosses[1:] {
		if len(crosses) == 0 {
			return nil, 0, errors.New("its certificate is not by the CA of that domain")
		}
		if next, ok := crosses[0].PublicKey.(ed25519.PublicKey); ok && crosses[0].IsCA && issued(crosses[0]) {
			ca, changes = next, changes+1
		}
	}
	return ca, changes, nil
}

// serveDomain passes a connection on to the DomainServer. The caller gives the place at back.
func (p *Port) serveDomain(ctx context.Context, c *tls.Conn, at *slot) {
	err := p.cfg.Domains.Serve(ctx, c, func() error { return at.promoteDomain(c.ConnectionState().ServerName) })
	if err != nil && ctx.Err() == nil {
		p.refusals.warn(p.cfg.Log, "the connection from another domain has ended", c.RemoteAddr(), err)
	}
}

// promoteDomain turns the place of an unknown peer into that of another domain.
func (p *slot) promoteDomain(peering string) error {
	a, key := p.a, "peering "+peering // no node has a blank in its name
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.nodes[key] >= maxPerPeering || a.domains >= maxDomainConns {
		return fmt.Errorf("other domains have %d connections already, %d of them for this peering", a.domains, a.nodes[key])
	}
	p.releaseLocked()
	p.node, p.domain, p.released = key, true, false
	a.nodes[key]++
	a.domains++
	return nil
}
