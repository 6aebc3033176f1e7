package peer

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// maxPageHosts limits the names and addresses in the certificate of a page.
const maxPageHosts = 16

// browserAuthority returns the form of the CA that browsers can use: they accept no Ed25519. Key and certificate
// follow from the CA's own. So every server has the same, nothing more is stored, and both end together.
//
// People install it on their devices. It can vouch for names and addresses of local networks only.
func (a *Authority) browserAuthority() (*x509.Certificate, *ecdsa.PrivateKey, error) {
	raw, err := hkdf.Key(sha256.New, a.key.Seed(), nil, "relevo browser CA", 32)
	if err != nil {
		return nil, nil, err
	}
	raw[0] &= 0x7f // below the order of the curve
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), raw)
	if err != nil {
		return nil, nil, err
	}
	id := browserCAID(a.cert)
	tmpl := &x509.Certificate{
		SerialNumber: a.cert.SerialNumber, SubjectKeyId: id,
		Subject:   pkix.Name{CommonName: fmt.Sprintf("relevo %.48s %x", a.cert.Subject.CommonName, id[:4]), Organization: []string{"relevo"}},
		NotBefore: a.cert.NotBefore.Add(-24 * time.Hour), NotAfter: notAfter,
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		PermittedDNSDomainsCritical: true, PermittedDNSDomains: []string{"local"},
	}
	for _, network := range []string{"10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"} {
		_, n, _ := net.ParseCIDR(network)
		tmpl.PermittedIPRanges = append(tmpl.PermittedIPRanges, n)
	}
	der, err := x509.CreateCertificate(nil, tmpl, tmpl, key.Public(), key) // nil: the same signature each time (RFC 6979)
	if err != nil {
		return nil, nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return cert, key, err
}

// browserCAID returns the key ID of the CA for browsers that follows from a CA of the cluster.
func browserCAID(ca *x509.Certificate) []byte { return KeySum(ca)[:20] }

// BrowserCAID returns the key ID of the CA that issues certificates for browsers now, as far as this host knows.
func (i *Identity) BrowserCAID() []byte { return browserCAID(i.issuing()) }

// CertifyPage returns the certificate of a web page, and that of its CA. publicKey is a point of P-256. Hosts for
// which the CA cannot vouch are left out, since one of them would make browsers refuse all.
func (a *Authority) CertifyPage(publicKey []byte, hosts []string) (chain [][]byte, err error) {
	pub, err := ecdsa.ParseUncompressedPublicKey(elliptic.P256(), publicKey)
	if err != nil {
		return nil, fmt.Errorf("the key of the web UI is no P-256 key: %w", err)
	}
	ca, key, err := a.browserAuthority()
	if err != nil {
		return nil, err
	}
	now := time.Now()
	if now.Before(a.cert.NotBefore) {
		now = a.cert.NotBefore // the clock was never set
	}
	tmpl := &x509.Certificate{
		SerialNumber: serial(), Subject: pkix.Name{CommonName: "relevo web"}, NotBefore: now.Add(-24 * time.Hour), NotAfter: now.Add(certLife),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: ca.ExtKeyUsage,
	}
	for _, host := range hosts[:min(len(hosts), maxPageHosts)] {
		ip := net.ParseIP(host)
		if name, local := strings.CutSuffix(host, ".local"); local && ValidNode(name) == nil {
			tmpl.DNSNames = append(tmpl.DNSNames, host)
		} else if slices.ContainsFunc(ca.PermittedIPRanges, func(n *net.IPNet) bool { return n.Contains(ip) }) {
			tmpl.IPAddresses = append(tmpl.IPAddresses, ip)
		}
	}
	if len(tmpl.DNSNames)+len(tmpl.IPAddresses) == 0 {
		return nil, errors.New("the web UI has no name or address in a local network")
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, ca, pub, key)
	return [][]byte{der, ca.Raw}, err
}

// IssuingCA reads the certificate of the CA that issues now. Every member has it.
func IssuingCA(dir string) (*x509.Certificate, error) {
	cas, err := readCerts(filepath.Join(dir, caCertFile))
	if err != nil {
		return nil, err
	}
	return cas[0], nil
}
