package peer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"
)

// Identity holds this host's name, cluster, key and certificate. Name and cluster never change;
// the certificate can be renewed while connections are open.
type Identity struct {
	Clock Clock // decides when an access ends

	node    string
	cluster string
	id      string
	key     ed25519.PrivateKey
	floor   time.Time // earliest moment that the clock can show; see the package comment
	own     atomic.Pointer[credential]
	rules   atomic.Pointer[Rules]
	files   []*x509.Certificate // the CAs in the trust directory; they count until the rules name some
}

// Rules hold what the members agreed on beyond the CA's signature. A value that was passed to
// [Identity.SetRules] must not be changed.
type Rules struct {
	// Keys holds the members' keys as [KeySum]. A certificate on one of them is accepted even
	// if it has ended by the clock of this host.
	Keys map[string][]byte
	// Removed holds the names that were removed. Only a certificate on the name's key in Keys is
	// accepted.
	Removed map[string]bool
	// RemovedKeys holds the former keys of the removed names as [KeySum], where they are known. A
	// host with such a key may ask why it is refused, whichever CA signed its certificate.
	RemovedKeys map[string][]byte
	// Ranks holds the highest rank that each member's certificate counts for.
	Ranks map[string]Rank

	// CAs holds the trusted CAs, the one that issues first; empty = those of the trust directory.
	CAs []*x509.Certificate
	// Former is the one of CAs that is being replaced; nil = none. Its certificates count only
	// for the names in Waiting, on their key in Keys.
	Former  *x509.Certificate
	Waiting map[string]bool
	// Cross holds the new CA's key signed by Former, for members that were away.
	Cross *x509.Certificate
}

// SetRules puts rules in force for all connections opened from now on.
func (i *Identity) SetRules(r Rules) {
	i.rules.Store(&r)
	i.setCertificate(i.leaf())
}

// KeySum returns the SHA-256 of a certificate's public key (SPKI), as the rules hold it.
func KeySum(cert *x509.Certificate) []byte {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return sum[:]
}

// KeySum returns the sum of this host's key.
func (i *Identity) KeySum() []byte { return KeySum(i.leaf()) }

// Ends returns the end of this host's certificate.
func (i *Identity) Ends() time.Time { return i.leaf().NotAfter }

// Node returns this host's name in the cluster.
func (i *Identity) Node() string { return i.node }

// Cluster returns the cluster's name, which people chose.
func (i *Identity) Cluster() string { return i.cluster }

// ClusterID returns the cluster's ID; see the function [ClusterID].
func (i *Identity) ClusterID() string { return i.id }

// Load reads this host's identity from its trust directory. Its errors name the file and the
// remedy. If the host belongs to no cluster yet they match [fs.ErrNotExist].
func Load(dir string) (*Identity, error) {
	cas, err := readCerts(filepath.Join(dir, caCertFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("this host belongs to no cluster yet (%w): `relevo init` founds one, `relevo join TOKEN` enters one", err)
	}
	if err != nil {
		return nil, err
	}
	cert, err := readCert(filepath.Join(dir, nodeCertFile))
	if err != nil {
		return nil, incomplete(dir, err)
	}
	key, err := readKey(filepath.Join(dir, nodeKeyFile))
	if err != nil {
		return nil, incomplete(dir, err)
	}
	if !keyMatches(key, cert) {
		return nil, fmt.Errorf("%s and %s in %s do not belong together: restore both from a backup, or accept a new invitation", nodeCertFile, nodeKeyFile, dir)
	}
	// With the CA's key anybody can pose as any node, so it must be private as well.
	if err := checkPrivate(filepath.Join(dir, CAKeyFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	id, err := newIdentity(cas, cert, key)
	if err != nil {
		return nil, fmt.Errorf("the trust files in %s: %w", dir, err)
	}
	return id, nil
}

// incomplete hides [fs.ErrNotExist] of a missing second file, which would look like "no cluster
// yet".
func incomplete(dir string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the trust files in %s are not complete (%v): restore them from a backup, or accept a new invitation", dir, err)
	}
	return err
}

// newIdentity makes the identity of a certificate that one of cas signed; the first of them issues.
func newIdentity(cas []*x509.Certificate, cert *x509.Certificate, key ed25519.PrivateKey) (*Identity, error) {
	for _, ca := range cas {
		if err := CheckCA(ca); err != nil {
			return nil, err
		}
		if ClusterID(ca) != ClusterID(cas[0]) || ca.Subject.CommonName != cas[0].Subject.CommonName {
			return nil, fmt.Errorf("the CA certificates are of two clusters, %.63q and %.63q", cas[0].Subject.CommonName, ca.Subject.CommonName)
		}
	}
	ca := cas[0]
	i := &Identity{cluster: ca.Subject.CommonName, id: ClusterID(ca), key: key, floor: ca.NotBefore, files: cas}
	if cert.NotBefore.After(i.floor) {
		i.floor = cert.NotBefore
	}
	// If this host's own certificate has expired, the others judge that: refusing to start
	// would help nobody.
	node, err := i.verifyNodeAt(cert, i.floor, nil)
	if err != nil {
		return nil, fmt.Errorf("the certificate of this host: %w", err)
	}
	i.node = node
	i.setCertificate(cert)
	return i, nil
}

// verifyNode verifies a peer's certificate and returns the node that it names. via holds the other
// certificates that the peer sent.
func (i *Identity) verifyNode(cert *x509.Certificate, now time.Time, via ...*x509.Certificate) (string, error) {
	if now.Before(i.floor) {
		now = i.floor // the clock was never set
	}
	return i.verifyNodeAt(cert, now, via)
}

// verify checks that a trusted CA signed cert and that now lies in its life; mend is the remedy
// to name if it does not.
func (i *Identity) verify(cert *x509.Certificate, now time.Time, mend string) error {
	if _, err := i.issuerOf(cert, nil); err != nil {
		return err
	}
	return checkLife(cert, now, mend)
}

// checkLife checks that now lies in the life of cert.
func checkLife(cert *x509.Certificate, now time.Time, mend string) error {
	if now.Before(cert.NotBefore) || now.After(cert.NotAfter) {
		return fmt.Errorf("the certificate of %.80q is valid from %s to %s, and the clock of this host says %s: set the clock, or %s",
			cert.Subject.CommonName, day(cert.NotBefore), day(cert.NotAfter), now.UTC().Format(time.RFC3339), mend)
	}
	return nil
}

// verifyNodeAt is verifyNode with a time that is taken as it is.
func (i *Identity) verifyNodeAt(cert *x509.Certificate, now time.Time, via []*x509.Certificate) (string, error) {
	// The issuer is checked first: a wrong cluster matters more than a wrong time.
	ca, err := i.issuerOf(cert, via)
	if err != nil {
		return "", err
	}
	node := cert.Subject.CommonName
	if ValidNode(node) != nil || !slices.ContainsFunc(cert.URIs, func(u *url.URL) bool {
		return slices.Contains(schemes, u.Scheme) && u.Host == i.id && u.Path == "/"+node
	}) {
		return "", fmt.Errorf("the certificate of %.80q names no node of the cluster %s", node, i.cluster)
	}
	vouched := false
	if r := i.rules.Load(); r != nil {
		vouched = bytes.Equal(r.Keys[node], KeySum(cert))
		switch {
		case vouched:
		case r.Removed[node]:
			return "", fmt.Errorf("%w: %s; it can join again with a token", ErrRemoved, node)
		case r.Keys[node] != nil:
			return "", fmt.Errorf("%w: %s; if another host takes its place, `relevo token create --replace %[2]s` lets it in", ErrOtherKey, node)
		}
		// While the CA is changed, a certificate by the former CA, or by a CA for which only the
		// former one vouches, counts only on a known key.
		known := r.Former == nil || slices.ContainsFunc(r.CAs, ca.Equal)
		if r.Former != nil && ca.Equal(r.Former) && !(vouched && r.Waiting[node]) || !known && !vouched {
			return "", fmt.Errorf("%w: %s; a new token, or a new invitation, lets it in", ErrFormerCA, node)
		}
	}
	if !vouched {
		if err := checkLife(cert, now, "let the node join anew with a token"); err != nil {
			return "", err
		}
	}
	return node, nil
}

// The reasons to refuse a certificate that a CA of this cluster signed.
var (
	// ErrRemoved means that its node was removed from the cluster.
	ErrRemoved = errors.New("removed from the cluster")
	// ErrOtherKey means that its node is a member with another key.
	ErrOtherKey = errors.New("there is a member of that name with another key")
	// ErrFormerCA means that the CA is being replaced, and that the node has a certificate of
	// the new one already or was no member when the change began.
	ErrFormerCA = errors.New("a certificate by the cluster's former CA")
)

func day(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// peerNode verifies the other side of a connection and returns its node.
func (i *Identity) peerNode(s tls.ConnectionState) (string, error) {
	if len(s.PeerCertificates) == 0 {
		return "", errors.New("the peer has no certificate")
	}
	return i.verifyNode(s.PeerCertificates[0], time.Now(), s.PeerCertificates[1:]...)
}

// serverTLS returns the configuration of the accepting side: TLS 1.3 and one of the given ALPN
// protocols. It accepts any node of the cluster; with [ProtoClient] an access and no node.
func (i *Identity) serverTLS(protos ...string) *tls.Config {
	c := i.mutualTLS("", protos...)
	node := c.VerifyConnection
	c.VerifyConnection = func(s tls.ConnectionState) error {
		if s.NegotiatedProtocol == ProtoClient {
			_, err := i.clientAccess(s)
			return err
		}
		return node(s)
	}
	return c
}

// mutualTLS returns the configuration with which both sides must show a certificate. want is the
// only node to accept; "" = any node of the cluster.
func (i *Identity) mutualTLS(want string, protos ...string) *tls.Config {
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{i.own.Load().chain},
		ClientAuth:   tls.RequireAnyClientCert,
		NextProtos:   protos,
		// VerifyConnection replaces the library's verification, which would use the system's
		// CAs, host names and the uncorrected clock.
		InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			node, err := i.peerNode(s)
			if err != nil {
				return err
			}
			if want != "" && node != want {
				return fmt.Errorf("%s answered instead of %s", node, want)
			}
			return nil
		},
		// Connections are kept open instead. A resumed session would also survive a change of the
		// rules.
		SessionTicketsDisabled: true,
	}
}
