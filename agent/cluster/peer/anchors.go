package peer

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
)

// The CA can be replaced. The cluster keeps its ID: every later CA carries it in its
// certificate. During the change two CAs are trusted, the old one for members that have no new
// certificate yet. A member that was away during the change knows the old CA only. For it the
// others send, beside their own certificate, a cross certificate: the new CA's key signed by
// the old CA (RFC 4210 calls it NewWithOld).

// credential holds the certificate that this host presents, with its chain, and the CA that issued
// it.
type credential struct {
	chain  tls.Certificate
	issuer *x509.Certificate
}

// clusterScheme is the scheme of the URI that every CA certificate but the first one carries:
// relevo-cluster://CLUSTER-ID.
const clusterScheme = "relevo-cluster"

// ClusterID returns the ID of the cluster that a CA belongs to: the [Fingerprint] of the
// cluster's first CA. It tells apart two clusters of the same name.
func ClusterID(ca *x509.Certificate) string {
	if len(ca.URIs) == 1 && ca.URIs[0].Scheme == clusterScheme {
		return ca.URIs[0].Host
	}
	return Fingerprint(ca)
}

// Fingerprint returns the first 16 bytes of the SHA-256 of a CA's public key (SPKI), in hex.
func Fingerprint(ca *x509.Certificate) string {
	sum := sha256.Sum256(ca.RawSubjectPublicKeyInfo)
	return hex.EncodeToString(sum[:16])
}

// CheckCA verifies that a certificate is that of a cluster's CA.
func CheckCA(ca *x509.Certificate) error {
	if _, ok := ca.PublicKey.(ed25519.PublicKey); !ok || !ca.IsCA || ca.CheckSignatureFrom(ca) != nil {
		return errors.New("the CA certificate was not made by relevo")
	}
	if err := validLabel("cluster", ca.Subject.CommonName); err != nil {
		return fmt.Errorf("the CA certificate: %w", err)
	}
	if id, err := hex.DecodeString(ClusterID(ca)); err != nil || len(id) != 16 {
		return fmt.Errorf("the CA certificate names the cluster %.40q, which is no ID of one", ClusterID(ca))
	}
	return nil
}

// TrustedCAs returns the CAs that this host trusts now; the first one issues certificates.
func (i *Identity) TrustedCAs() []*x509.Certificate {
	if r := i.rules.Load(); r != nil && len(r.CAs) > 0 {
		return r.CAs
	}
	return i.files
}

// issuing returns the CA that issues certificates now.
func (i *Identity) issuing() *x509.Certificate { return i.TrustedCAs()[0] }

// IssuingCA returns the fingerprint of the CA that issues certificates now, as far as this host
// knows.
func (i *Identity) IssuingCA() string { return Fingerprint(i.issuing()) }

// Follows reports whether this host trusts ca, or the cross certificates (DER, the oldest first) lead to it from a CA
// that this host trusts. So only the holder of a CA's key can bring in another.
func (i *Identity) Follows(ca *x509.Certificate, crosses [][]byte) bool {
	trusted := i.TrustedCAs()
	same := func(other *x509.Certificate) bool {
		return Fingerprint(other) == Fingerprint(ca) && isRestricted(other) == isRestricted(ca) && ClusterID(ca) == i.id
	}
	return slices.ContainsFunc(trusted, same) || slices.ContainsFunc(successors(trusted, i.id, crosses), same)
}

// Believes returns the fingerprints of the CAs that this host trusts.
func (i *Identity) Believes() (out []string) {
	for _, ca := range i.TrustedCAs() {
		out = append(out, Fingerprint(ca))
	}
	return out
}

// IssuedBy returns the fingerprint of the CA that signed this host's certificate.
func (i *Identity) IssuedBy() string { return Fingerprint(i.own.Load().issuer) }

// leaf returns this host's certificate.
func (i *Identity) leaf() *x509.Certificate { return i.own.Load().chain.Leaf }

// setCertificate presents cert on all connections from now on.
func (i *Identity) setCertificate(cert *x509.Certificate) {
	own := &credential{chain: tls.Certificate{Certificate: [][]byte{cert.Raw}, PrivateKey: i.key, Leaf: cert}}
	for _, ca := range i.TrustedCAs() {
		if signedBy(cert, ca) {
			own.issuer = ca
			break
		}
	}
	if own.issuer == nil {
		// Its CA is trusted no longer. Present it all the same: the peers answer with the reason.
		own.issuer = &x509.Certificate{}
	}
	if r := i.rules.Load(); r != nil && r.Cross != nil && cert.CheckSignatureFrom(r.Cross) == nil {
		own.chain.Certificate = append(own.chain.Certificate, r.Cross.Raw)
	}
	i.own.Store(own)
}

// issuerOf returns the CA that signed cert, regardless of the time. That is a CA that this host
// trusts, or an unknown one if via, the rest of the peer's chain, begins with a cross
// certificate for it by the CA that issues, as far as this host knows.
func (i *Identity) issuerOf(cert *x509.Certificate, via []*x509.Certificate) (*x509.Certificate, error) {
	cas := i.TrustedCAs()
	for _, ca := range cas {
		if signedBy(cert, ca) {
			return ca, nil
		}
	}
	if len(via) > 0 {
		if x := via[0]; x.IsCA && x.CheckSignatureFrom(cas[0]) == nil && ClusterID(x) == i.id && cert.CheckSignatureFrom(x) == nil {
			return x, nil
		}
	}
	if slices.ContainsFunc(cert.URIs, func(u *url.URL) bool { return u.Host == i.id }) {
		return nil, fmt.Errorf("%w %s (%.8s…)", ErrUnknownCA, i.cluster, i.id)
	}
	return nil, fmt.Errorf("not a certificate of the cluster %s (%.8s…): %w", i.cluster, i.id, x509.UnknownAuthorityError{Cert: cert})
}

// ErrUnknownCA means that a certificate names this cluster but is by an unknown CA. Either one
// side missed a change of the CA, or the certificate is forged.
var ErrUnknownCA = errors.New("a certificate by a CA that is not known here, for the cluster")

// Signed reports whether the CA signed a statement of the kind what. Signatures of the CA that
// issues count, and in the first step of a change also those of the CA that comes.
func (i *Identity) Signed(what string, statement []byte, signatures ...[]byte) bool {
	return anySigned(i.signingCAs(), what, statement, signatures)
}

// SignedSince is [Identity.Signed] that accepts later CAs as well, if the cross certificates
// (see [Verdict]) lead to them from a CA that this host knows.
func (i *Identity) SignedSince(crosses [][]byte, what string, statement []byte, signatures ...[]byte) bool {
	cas := i.signingCAs()
	return anySigned(append(cas, successors(cas, i.id, crosses)...), what, statement, signatures)
}

// signingCAs returns the CAs whose signatures on statements count here.
func (i *Identity) signingCAs() (out []*x509.Certificate) {
	r := i.rules.Load()
	for n, ca := range i.TrustedCAs() {
		if n > 0 && r != nil && ca.Equal(r.Former) {
			continue // the former CA signs nothing now
		}
		out = append(out, ca)
	}
	return out
}

// anySigned reports whether one of cas made one of the signatures on the statement.
func anySigned(cas []*x509.Certificate, what string, statement []byte, signatures [][]byte) bool {
	return slices.ContainsFunc(cas, func(ca *x509.Certificate) bool {
		return slices.ContainsFunc(signatures, func(sig []byte) bool {
			return ed25519.Verify(ca.PublicKey.(ed25519.PublicKey), signed(what, statement), sig)
		})
	})
}

// successors returns the later CAs that crosses (cross certificates in DER, the oldest first)
// prove: each holds the key of a CA of the cluster, signed by the CA before it.
func successors(cas []*x509.Certificate, cluster string, crosses [][]byte) (out []*x509.Certificate) {
	for _, der := range crosses[:min(len(crosses), maxCrosses)] {
		x, err := x509.ParseCertificate(der)
		if err != nil || !x.IsCA || ClusterID(x) != cluster {
			continue
		}
		if _, ok := x.PublicKey.(ed25519.PublicKey); !ok {
			continue
		}
		by := func(ca *x509.Certificate) bool { return x.CheckSignatureFrom(ca) == nil }
		if slices.ContainsFunc(cas, by) || slices.ContainsFunc(out, by) {
			out = append(out, x)
		}
	}
	return out
}

// maxCrosses limits how many changes of the CA are followed.
const maxCrosses = 32

// next makes the CA that follows a, and the cross certificate for it: its key signed by a. It is
// restricted if a is, or if restrict is set.
func (a *Authority) next(restrict bool) (*Authority, *x509.Certificate, error) {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	// It begins when the first CA did: so no clock that accepts that one refuses this one.
	tmpl := &x509.Certificate{
		SerialNumber: serial(), Subject: caSubject(a.cert.Subject.CommonName, restrict || isRestricted(a.cert)),
		NotBefore: a.cert.NotBefore, NotAfter: notAfter, URIs: []*url.URL{{Scheme: clusterScheme, Host: ClusterID(a.cert)}},
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	sign := func(parent *x509.Certificate, by ed25519.PrivateKey) (*x509.Certificate, error) {
		der, err := x509.CreateCertificate(rand.Reader, tmpl, parent, pub, by)
		if err != nil {
			return nil, err
		}
		return x509.ParseCertificate(der)
	}
	cert, err := sign(tmpl, key)
	if err != nil {
		return nil, nil, err
	}
	tmpl.SerialNumber = serial()
	cross, err := sign(a.cert, a.key)
	return &Authority{cert: cert, key: key}, cross, err
}
