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

// hasExtension reports whether the entry is a file that may contain certificates or keys, by
// its size and name.
func hasExtension(e *Entry, extensions ...string) bool {
	return e.Kind == kindFile && e.Size <= maxPEM && slices.Contains(extensions, filepath.Ext(e.Path))
}

// certificates returns the first certificate of each file that has one.
func (s *Spec) certificates(man *Manifest, read readFunc) []Cert {
	var out []Cert
	for i := range man.Entries {
		e := &man.Entries[i]
		if !hasExtension(e, ".crt", ".pem", ".cert") || len(out) == maxCerts {
			continue
		}
		text, err := read(e)
		if err != nil {
			continue
		}
		if c := firstCert(text); c != nil {
			sum := sha256.Sum256(c.Raw)
			out = append(out, Cert{Path: e.Path, SHA256: hex.EncodeToString(sum[:]), Extra: !s.uses(e.Path), Certificate: c})
		}
	}
	return out
}

func firstCert(text []byte) *x509.Certificate {
	for {
		var b *pem.Block
		if b, text = pem.Decode(text); b == nil {
			return nil
		}
		if b.Type == "CERTIFICATE" {
			c, err := x509.ParseCertificate(b.Bytes)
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
		var b *pem.Block
		if b, text = pem.Decode(text); b == nil {
			return nil
		}
		var key any
		var err error
		switch b.Type {
		case "EC PRIVATE KEY":
			key, err = x509.ParseECPrivateKey(b.Bytes)
		case "RSA PRIVATE KEY":
			key, err = x509.ParsePKCS1PrivateKey(b.Bytes)
		case "PRIVATE KEY":
			key, err = x509.ParsePKCS8PrivateKey(b.Bytes)
		default:
			continue // EC PARAMETERS come before a key
		}
		s, ok := key.(crypto.Signer)
		if err != nil || !ok {
			return nil
		}
		pub, _ := s.Public().(publicKey)
		return pub
	}
}
