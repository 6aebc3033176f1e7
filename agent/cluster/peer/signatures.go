package peer

import (
	"crypto/sha256"
	"crypto/x509"
	"sync"
)

const maxSignatures = 256

// signature identifies a certificate and its CA by all of their bytes.
type signature struct{ cert, ca [sha256.Size]byte }

var (
	signaturesMu    sync.Mutex
	validSignatures = map[signature]bool{}
)

// signedBy reports whether ca has signed cert. Both must come from the parser. It remembers valid signatures, because
// the same few are checked in each handshake, and for each connection when the rules change. That is only arithmetic:
// whether the CA is trusted, and whether the certificate is expired or removed, is decided anew each time.
func signedBy(cert, ca *x509.Certificate) bool {
	key := signature{sha256.Sum256(cert.Raw), sha256.Sum256(ca.Raw)}
	signaturesMu.Lock()
	known := validSignatures[key]
	signaturesMu.Unlock()
	if known {
		return true
	}
	if cert.CheckSignatureFrom(ca) != nil {
		return false
	}
	signaturesMu.Lock()
	defer signaturesMu.Unlock()
	if len(validSignatures) >= maxSignatures {
		clear(validSignatures)
	}
	validSignatures[key] = true
	return true
}
