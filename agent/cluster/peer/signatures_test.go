package peer

import (
	"bytes"
	"crypto/x509"
	"testing"
)

// TestRememberedSignature: a valid signature vouches neither for a changed certificate nor for another CA.
func TestRememberedSignature(t *testing.T) {
	newCluster := func() *Identity {
		dir := t.TempDir()
		id, err := Init(dir+"/pki", dir+"/gossip.key", "home", "n1")
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	id := newCluster()
	ca := id.TrustedCAs()[0]
	otherCA := newCluster().TrustedCAs()[0]
	cert := id.leaf()
	for _, der := range [][]byte{
		bytes.ReplaceAll(cert.Raw, []byte("/n1"), []byte("/n2")),
		bytes.ReplaceAll(cert.Raw, cert.Signature, ca.Signature),
	} {
		changed, err := x509.ParseCertificate(der)
		if err != nil {
			t.Fatal(err)
		}
		if !signedBy(cert, ca) {
			t.Error("the valid signature is refused")
		}
		if signedBy(changed, ca) {
			t.Error("a changed certificate is accepted")
		}
		if signedBy(cert, otherCA) {
			t.Error("the signature counts for another CA")
		}
	}
}
