package files

import (
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"path/filepath"
	"slices"
)

// A certificate with its key, or a bundle of CAs, has some KiB. Larger files are not read.
const (
	maxPEM   = 256 << 10
	maxCerts = 256
)

// Cert is a certificate of an identity.
type Cert struct {
	Path   string
	SHA256 string // of the DER form, hex
	Extra  bool   // the control plane is not known to read it
	*x509.Certificate
}

// readFunc returns the content of a file of the identity.
type readFunc func(*Entry) ([]byte, error)

// hasExtension reports whether the entry is a file with one of the extensions, and is small enough to hold certificates
// or keys.
func hasExtension(e *Entry, extensions ...string) bool {
	return e.Kind == kindFile && e.Size <= maxPEM && slices.Contains(extensions, filepath.Ext(e.Path))
}

// certificates returns the first certificate of each file in the manifest that has one, at most maxCerts. It skips
// files that cannot be read.
func (s *Spec) certificates(man *Manifest, read readFunc) []Cert {
	var certs []Cert
	for i := range man.Entries {
		e := &man.Entries[i]
		if !hasExtension(e, ".crt", ".pem", ".cert") || len(certs) == maxCerts {
			continue
		}
		text, err := read(e)
		if err != nil {
			continue
		}
		if cert := firstCert(text); cert != nil {
			sum := sha256.Sum256(cert.Raw)
			certs = append(certs, Cert{Path: e.Path, SHA256: hex.EncodeToString(sum[:]), Extra: !s.isUsed(e.Path), Certificate: cert})
		}
	}
	return certs
}

// firstCert returns the first certificate in PEM text, or nil if there is none or it does not parse.
func firstCert(text []byte) *x509.Certificate {
	for {
		var block *pem.Block
		if block, text = pem.Decode(text); block == nil {
			return nil
		}
		if block.Type == "CERTIFICATE" {
			c, err := x509.ParseCertificate(block.Bytes)
			if err != nil {
				return nil
			}
			return c
		}
	}
}

type publicKey interface{ Equal(crypto.PublicKey) bool }

// publicKeyOf returns the public part of the first private key in text, nil if there is none of
// a known kind.
func publicKeyOf(text []byte) publicKey {
	for {
		var block *pem.Block
		if block, text = pem.Decode(text); block == nil {
			return nil
		}
		var key any
		var err error
		switch block.Type {
		case "EC PRIVATE KEY":
			key, err = x509.ParseECPrivateKey(block.Bytes)
		case "RSA PRIVATE KEY":
			key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
		case "PRIVATE KEY":
			key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
		default:
			continue // EC PARAMETERS come before a key
		}
		signer, ok := key.(crypto.Signer)
		if err != nil || !ok {
			return nil
		}
		pub, _ := signer.Public().(publicKey)
		return pub
	}
}
