package kubeadm

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
)

// certificate is a serving certificate, which names the host that uses it, and the CA that signs it. Both fields are
// paths below pki, without .crt.
type certificate struct{ name, ca string }

// servingCertificates lists the certificates that name the master. The API server's is the first.
var servingCertificates = []certificate{{name: "apiserver", ca: "ca"}, {name: "etcd/server", ca: "etcd/ca"}, {name: "etcd/peer", ca: "etcd/ca"}}

// reissue signs the certificate again, with the name and address of this host (own) in place of those of the master
// that it was copied from (from). A certificate that has this host's name and address already is left as it is.
func (c certificate) reissue(dir string, from, own Board) error {
	address := net.IP(own.Address.AsSlice())
	return c.changeNames(dir, fmt.Sprintf("for this host, %s with %s", own.Name, own.Address), "put one on the master that names all candidates", func(next *x509.Certificate) bool {
		if slices.Contains(next.DNSNames, own.Name) && slices.ContainsFunc(next.IPAddresses, address.Equal) {
			return false
		}
		if next.Subject.CommonName == from.Name {
			next.Subject.CommonName = own.Name
			next.Subject.Names = nil
		}
		next.DNSNames = replaceOrAppend(next.DNSNames, own.Name, func(s string) bool { return s == from.Name })
		next.IPAddresses = replaceOrAppend(next.IPAddresses, address, net.IP(from.Address.AsSlice()).Equal)
		return true
	})
}

// ChangeAPIServerNames adds the addresses and DNS names in add to the API server's certificate, and removes those in
// remove. All other names stay. The certificate is signed again only if its names change.
func ChangeAPIServerNames(dir string, add, remove []string) error {
	purpose := fmt.Sprintf("to name %s", strings.Join(add, ", "))
	if len(add) == 0 {
		purpose = fmt.Sprintf("to name %s no longer", strings.Join(remove, ", "))
	}
	return servingCertificates[0].changeNames(dir, purpose, "let the holder of the cluster's CA sign one, put it there, and run this command again", func(next *x509.Certificate) (changed bool) {
		for _, name := range add {
			if next.VerifyHostname(name) == nil {
				continue
			}
			changed = true
			if ip := net.ParseIP(name); ip != nil {
				next.IPAddresses = append(next.IPAddresses, ip)
			} else {
				next.DNSNames = append(next.DNSNames, name)
			}
		}
		countBefore := len(next.IPAddresses) + len(next.DNSNames)
		next.IPAddresses = slices.DeleteFunc(next.IPAddresses, func(ip net.IP) bool { return slices.Contains(remove, ip.String()) })
		next.DNSNames = slices.DeleteFunc(next.DNSNames, func(name string) bool { return slices.Contains(remove, name) })
		return changed || len(next.IPAddresses)+len(next.DNSNames) < countBefore
	})
}

// ServerCertificate returns the API server's certificate as it is on the disk.
func ServerCertificate(dir string) (*x509.Certificate, error) {
	return readCertificate(filepath.Join(dir, "pki", servingCertificates[0].name+".crt"))
}

// changeNames replaces the certificate by a newly signed one with other names. alter changes a copy, and returns false
// if nothing has to change. The key and the expiry stay. An error includes purpose, and also advice if the CA's key is
// not on this host.
func (c certificate) changeNames(dir, purpose, advice string, alter func(next *x509.Certificate) bool) error {
	pki := filepath.Join(dir, "pki")
	path := filepath.Join(pki, c.name+".crt")
	old, err := readCertificate(path)
	if err != nil {
		return err
	}
	next := &x509.Certificate{
		Subject: old.Subject, NotBefore: old.NotBefore, NotAfter: old.NotAfter,
		KeyUsage: old.KeyUsage, ExtKeyUsage: old.ExtKeyUsage, BasicConstraintsValid: true,
		DNSNames: slices.Clone(old.DNSNames), IPAddresses: slices.Clone(old.IPAddresses), EmailAddresses: old.EmailAddresses, URIs: old.URIs,
	}
	if !alter(next) {
		return nil
	}
	ca, err := readCertificate(filepath.Join(pki, c.ca+".crt"))
	if err != nil {
		return err
	}
	key, err := readKey(filepath.Join(pki, c.ca+".key"))
	if err != nil {
		return fmt.Errorf("%s cannot be made anew %s: %w; %s", path, purpose, err, advice)
	}
	if next.SerialNumber, err = rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)); err != nil {
		return err
	}
	der, err := x509.CreateCertificate(rand.Reader, next, ca, old.PublicKey, key)
	if err != nil {
		return fmt.Errorf("make %s anew %s: %w", path, purpose, err)
	}
	return durable.Replace(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644)
}

// CanLocalize returns an error if the master's files could not be adapted ([Localize]) to a host with the address own,
// because a certificate has to be signed again and the key of its CA is missing. read reads the master's files by path.
func CanLocalize(read func(path string) ([]byte, error), own netip.Addr) error {
	for _, c := range servingCertificates {
		path := filepath.Join(Dir, "pki", c.name+".crt")
		text, err := read(path)
		if err != nil {
			continue // an incomplete identity is found elsewhere
		}
		if cert, err := parseCertificate(path, text); err == nil && slices.ContainsFunc(cert.IPAddresses, net.IP(own.AsSlice()).Equal) {
			continue
		}
		if _, err := read(filepath.Join(Dir, "pki", c.ca+".key")); err != nil {
			return fmt.Errorf("%s does not name %s, and cannot be made anew without %s.key", path, own, filepath.Join(Dir, "pki", c.ca))
		}
	}
	return nil
}

// replaceOrAppend replaces the first element of list that isOld matches, or appends the replacement if none does.
func replaceOrAppend[T any](list []T, replacement T, isOld func(T) bool) []T {
	if i := slices.IndexFunc(list, isOld); i >= 0 {
		list[i] = replacement
		return list
	}
	return append(list, replacement)
}

func readCertificate(path string) (*x509.Certificate, error) {
	text, err := durable.ReadBounded(path, maxFileSize)
	if err != nil {
		return nil, err
	}
	return parseCertificate(path, text)
}

func parseCertificate(path string, text []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, fmt.Errorf("%s has no certificate", path)
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return cert, nil
}

func readKey(path string) (crypto.Signer, error) {
	text, err := durable.ReadBounded(path, maxFileSize)
	if err != nil {
		return nil, err
	}
	return parseKey(path, text)
}

// parseKey parses a PEM private key in the format PKCS #1, SEC 1 or PKCS #8. path is for errors.
func parseKey(path string, text []byte) (crypto.Signer, error) {
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, fmt.Errorf("%s has no key", path)
	}
	var errs []error
	for _, parse := range []func([]byte) (any, error){
		func(der []byte) (any, error) { return x509.ParsePKCS1PrivateKey(der) },
		func(der []byte) (any, error) { return x509.ParseECPrivateKey(der) },
		x509.ParsePKCS8PrivateKey,
	} {
		key, err := parse(block.Bytes)
		if signer, ok := key.(crypto.Signer); ok && err == nil {
			return signer, nil
		}
		errs = append(errs, err)
	}
	return nil, fmt.Errorf("%s: %w", path, errors.Join(errs...))
}
