package peer

import (
	"bytes"
	"crypto/ecdh"
	"crypto/x509"
	"net"
	"testing"
	"time"
)

// TestBrowserCA checks that all voters make the same CA, and that a thief of its key can pose as nobody in the
// internet.
func TestBrowserCA(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	a, err := newAuthority("home", time.Now())
	check(err)
	ca, key, err := a.browserAuthority()
	check(err)
	page, err := ecdh.P256().GenerateKey(nil)
	check(err)
	hosts := map[string]bool{"pi1.local": true, "192.168.1.2": true, "example.org": false, "203.0.113.1": false, "2001:db8::1": false}
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	valid := func(der []byte, host string) bool {
		cert, err := x509.ParseCertificate(der)
		check(err)
		_, err = cert.Verify(x509.VerifyOptions{Roots: roots, DNSName: host})
		return err == nil
	}
	for host, local := range hosts {
		chain, err := a.CertifyPage(page.PublicKey().Bytes(), []string{host, "pi2.local"})
		check(err)
		if !bytes.Equal(chain[1], ca.Raw) || !valid(chain[0], "pi2.local") || valid(chain[0], host) != local {
			t.Errorf("the certificate of a page at %s is wrong, or has another CA", host)
		}
		forged := &x509.Certificate{SerialNumber: serial(), NotAfter: notAfter, DNSNames: []string{host}}
		if ip := net.ParseIP(host); ip != nil {
			forged.DNSNames, forged.IPAddresses = nil, []net.IP{ip}
		}
		der, err := x509.CreateCertificate(nil, forged, ca, key.Public(), key)
		check(err)
		if valid(der, host) != local {
			t.Errorf("the CA can vouch for %s: %v", host, !local)
		}
	}
}
