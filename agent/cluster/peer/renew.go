package peer

import (
	"crypto/x509"
	"fmt"
	"path/filepath"
	"time"
)

// Due reports whether this host's certificate has used up two thirds of its life.
func (i *Identity) Due(now time.Time) bool {
	if now.Before(i.floor) {
		now = i.floor
	}
	return i.Ends().Sub(now) < renewAhead
}

// Outdated reports whether another CA than the present one issued this host's certificate.
func (i *Identity) Outdated() bool { return !i.own.Load().issuer.Equal(i.issuing()) }

// Certificate returns this host's certificate (DER).
func (i *Identity) Certificate() []byte { return i.leaf().Raw }

// Renew replaces this host's certificate by another one on the same key, for all connections opened
// from now on, and writes it to the trust directory dir.
func (i *Identity) Renew(dir string, der []byte) error {
	cert, err := i.parseNext(der)
	if err != nil {
		return err
	}
	if cert.NotAfter.Before(i.Ends()) && !i.Outdated() && RankOf(cert) == i.CertifiedRank() {
		return fmt.Errorf("the new certificate ends on %s, before the present one: is the clock of the host that made it right?", day(cert.NotAfter))
	}
	if err := writeCert(filepath.Join(dir, nodeCertFile), cert); err != nil {
		return fmt.Errorf("write the new certificate: %w", err)
	}
	i.setCertificate(cert)
	return nil
}

// Recertify makes this host's next certificate, on a server.
func (i *Identity) Recertify(a *Authority) []byte {
	der, err := a.For(Server).Renewed(i.leaf())
	if err != nil {
		return nil // Renew fails with it and returns the reason
	}
	return der
}

// parseNext parses a further certificate of this host.
func (i *Identity) parseNext(der []byte) (*x509.Certificate, error) {
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("the new certificate: %w", err)
	}
	node, err := i.verifyNodeAt(cert, i.floor, nil)
	if err != nil {
		return nil, fmt.Errorf("the new certificate: %w", err)
	}
	if node != i.node || !keyMatches(i.key, cert) {
		return nil, fmt.Errorf("the new certificate is for %.80q, or for another key", node)
	}
	return cert, nil
}

// Newer reports whether der is a certificate of this host that ends after the present one. Only the
// CA's key can make one; an earlier certificate is known to every peer that this host has met.
func (i *Identity) Newer(der []byte) bool {
	cert, err := i.parseNext(der)
	return err == nil && cert.NotAfter.After(i.Ends())
}
