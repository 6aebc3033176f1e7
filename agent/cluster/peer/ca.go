package peer

import (
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"path/filepath"
	"slices"
	"time"
)

// notAfter is "no well-defined end" in RFC 5280. A CA ends only when people replace it.
var notAfter = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)

// A node's certificate lives for certLife from the day of its issue, and is renewed when less
// than renewAhead is left.
const (
	certLife   = 365 * 24 * time.Hour
	renewAhead = certLife / 3
)

// ValidNode checks that a name can be a node's: a DNS label, 1 to 63 characters of a-z, 0-9
// and -.
func ValidNode(name string) error { return validLabel("node", name) }

// ValidCluster checks that a name can be a cluster's, by the same rule.
func ValidCluster(name string) error { return validLabel("cluster", name) }

// ValidAccess checks that a name can be that of an access, by the same rule.
func ValidAccess(name string) error { return validLabel("access", name) }

func validLabel(what, name string) error {
	if name == "" || len(name) > 63 {
		return fmt.Errorf("%s name %.80q: 1 to 63 characters are allowed", what, name)
	}
	for i, c := range name {
		ok := c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '-' && i > 0 && i < len(name)-1
		if !ok {
			return fmt.Errorf("%s name %q: only a-z, 0-9 and - (not at the ends) are allowed", what, name)
		}
	}
	return nil
}

// Authority is a CA with its key: it issues certificates.
type Authority struct {
	cert *x509.Certificate
	key  ed25519.PrivateKey
	rank Rank // of the hosts to which it issues, see [Authority.For]
}

// caSubject returns the name in the certificate of a cluster's CA.
func caSubject(cluster string, restricted bool) pkix.Name {
	name := pkix.Name{CommonName: cluster, Organization: []string{"relevo"}}
	if restricted {
		name.OrganizationalUnit = []string{restrictedUnit}
	}
	return name
}

func newAuthority(cluster string, now time.Time) (*Authority, error) {
	if err := validLabel("cluster", cluster); err != nil {
		return nil, err
	}
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	tmpl := &x509.Certificate{
		SerialNumber: serial(), Subject: caSubject(cluster, true),
		NotBefore: now, NotAfter: notAfter,
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, pub, key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &Authority{cert: cert, key: key}, err
}

// issue makes a certificate for node. It names the node twice: as common name for people, as
// URI with the cluster's ID for agents. It begins when the CA does, so that a board whose clock
// lags behind accepts it. It ends a year from now; a clock that stands before the CA's beginning
// counts as that moment.
func (a *Authority) issue(node string, pub crypto.PublicKey) (*x509.Certificate, error) {
	now := time.Now()
	if now.Before(a.cert.NotBefore) {
		now = a.cert.NotBefore
	}
	return a.issueFor(node, pub, a.cert.NotBefore, now.Add(certLife))
}

// Certify issues a certificate for a key. The caller has checked that its owner may have the name.
func (a *Authority) Certify(node string, pub ed25519.PublicKey) (*x509.Certificate, error) {
	return a.issue(node, pub)
}

// Certificate returns the CA's own certificate.
func (a *Authority) Certificate() *x509.Certificate { return a.cert }

// Renewed issues the next certificate for the node and the key of cert. Its rank is no higher than that of cert.
func (a *Authority) Renewed(cert *x509.Certificate) ([]byte, error) {
	return a.For(min(a.rank, RankOf(cert))).reissue(cert)
}

// Promoted issues a server's certificate for the node and the key of cert, which this CA must have signed.
func (a *Authority) Promoted(cert *x509.Certificate) ([]byte, error) {
	if !signedBy(cert, a.cert) || RankOf(cert) == Guest {
		return nil, errors.New("its certificate is a guest's, or is not by the present CA")
	}
	return a.For(Server).reissue(cert)
}

func (a *Authority) reissue(cert *x509.Certificate) ([]byte, error) {
	next, err := a.issue(cert.Subject.CommonName, cert.PublicKey)
	if err != nil {
		return nil, err
	}
	return next.Raw, nil
}

// Sign signs a statement that members accept because it is the CA's; what names its kind. See
// [Identity.Signed].
func (a *Authority) Sign(what string, statement []byte) []byte {
	return ed25519.Sign(a.key, signed(what, statement))
}

// signed returns the bytes to sign. The prefix keeps a statement from passing for one of
// another kind, or for a certificate.
func signed(what string, statement []byte) []byte {
	sum := sha256.Sum256(statement)
	return append([]byte("relevo signed "+what+"\x00"), sum[:]...)
}

// issueFor issues a certificate for node that is valid between two moments.
func (a *Authority) issueFor(node string, pub crypto.PublicKey, from, to time.Time) (*x509.Certificate, error) {
	if err := ValidNode(node); err != nil {
		return nil, err
	}
	tmpl := &x509.Certificate{
		SerialNumber: serial(), Subject: pkix.Name{CommonName: node},
		NotBefore: from, NotAfter: to,
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		URIs:        []*url.URL{{Scheme: schemes[a.rank], Host: ClusterID(a.cert), Path: "/" + node}},
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, a.cert, pub, a.key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

func serial() *big.Int {
	b := make([]byte, 15)
	rand.Read(b) // never fails: the runtime ends the program first
	return new(big.Int).SetBytes(b)
}

// matchesAny reports whether key belongs to one of the CAs.
func matchesAny(cas []*x509.Certificate, key ed25519.PrivateKey) bool {
	return slices.ContainsFunc(cas, func(ca *x509.Certificate) bool { return keyMatches(key, ca) })
}

// keyMatches reports whether key and certificate belong together.
func keyMatches(key ed25519.PrivateKey, cert *x509.Certificate) bool {
	return key.Public().(ed25519.PublicKey).Equal(cert.PublicKey)
}

// ErrExists means that this host has trust files already; they were left alone.
var ErrExists = errors.New("this host already belongs to a cluster")

// Init founds a cluster on this host: it writes the CA, the certificate of node and the gossip
// key, all with mode 0600. It overwrites nothing: if one of the files exists, it fails with
// [ErrExists]. Names are DNS labels, see [ValidNode].
func Init(dir, gossipKeyFile, cluster, node string) (*Identity, error) {
	if there := existing(append(trustFiles(dir), gossipKeyFile)...); len(there) > 0 {
		if id, err := Load(dir); err == nil {
			return nil, fmt.Errorf("begin the cluster: %w: as %s in %s (%s)", ErrExists, id.node, id.cluster, dir)
		}
		return nil, fmt.Errorf("begin the cluster: %w, or an earlier attempt was interrupted: nothing was changed; if nobody needs these files, remove them and try again: %v", ErrExists, there)
	}
	// Whole seconds, as the certificate stores them.
	a, err := newAuthority(cluster, time.Now().UTC().Truncate(time.Second))
	if err != nil {
		return nil, fmt.Errorf("begin the cluster: %w", err)
	}
	gossip := make([]byte, gossipKeySize)
	rand.Read(gossip)
	b, err := a.For(Server).bundle(node, gossip)
	if err != nil {
		return nil, fmt.Errorf("begin the cluster: %w", err)
	}
	// The CA's key goes first: without it the files would look like those of a host that joined.
	if err := writeKey(filepath.Join(dir, CAKeyFile), a.key); err != nil {
		return nil, fmt.Errorf("begin the cluster: %w", err)
	}
	if err := b.install(dir, gossipKeyFile); err != nil {
		return nil, fmt.Errorf("begin the cluster: %w", err)
	}
	return Load(dir)
}
