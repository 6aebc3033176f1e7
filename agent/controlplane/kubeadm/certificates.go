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

// certificate is one that names the host on which it is used, and the CA that signs it. Both are paths below
// pki, without .crt.
type certificate struct{ name, ca string }

var served = []certificate{{"apiserver", "ca"}, {"etcd/server", "etcd/ca"}, {"etcd/peer", "etcd/ca"}}

// reissue makes the certificate name this host in the place of the master that it came from. One that names
// this host already stays.
func (c certificate) reissue(dir string, from, own Board) error {
	address := net.IP(own.Address.AsSlice())
	return c.change(dir, fmt.Sprintf("for this host, %s with %s", own.Name, own.Address), "put one on the master that names all candidates", func(next *x509.Certificate) bool {
		if slices.Contains(next.DNSNames, own.Name) && slices.ContainsFunc(next.IPAddresses, address.Equal) {
			return false
		}
		if next.Subject.CommonName == from.Name {
			next.Subject.CommonName = own.Name
			next.Subject.Names = nil
		}
		next.DNSNames = substitute(next.DNSNames, own.Name, func(s string) bool { return s == from.Name })
		next.IPAddresses = substitute(next.IPAddresses, address, net.IP(from.Address.AsSlice()).Equal)
		return true
	})
}

// NameServer makes the API server's certificate valid for some addresses and DNS names, and no longer for others.
// All other names stay.
func NameServer(dir string, with, without []string) error {
	purpose := fmt.Sprintf("to name %s", strings.Join(with, ", "))
	if len(with) == 0 {
		purpose = fmt.Sprintf("to name %s no longer", strings.Join(without, ", "))
	}
	return served[0].change(dir, purpose, "let the holder of the cluster's CA sign one, put it there, and run this command again", func(next *x509.Certificate) (changed bool) {
		for _, name := range with {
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
		names := len(next.IPAddresses) + len(next.DNSNames)
		next.IPAddresses = slices.DeleteFunc(next.IPAddresses, func(ip net.IP) bool { return slices.Contains(without, ip.String()) })
		next.DNSNames = slices.DeleteFunc(next.DNSNames, func(name string) bool { return slices.Contains(without, name) })
		return changed || len(next.IPAddresses)+len(next.DNSNames) < names
	})
}

// ServerCertificate returns the API server's certificate as it is on the disk.
func ServerCertificate(dir string) (*x509.Certificate, error) {
	return readCertificate(filepath.Join(dir, "pki", served[0].name+".crt"))
}

// change replaces the certificate by one with other names. alter gets a copy, and returns false if nothing has
// to change. The key stays, as does the time when the certificate ends. An error tells the purpose, and the
// advice if the CA's key is not on this host.
func (c certificate) change(dir, purpose, advice string, alter func(next *x509.Certificate) bool) error {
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

// CanLocalize returns why [Localize] would fail on a host with this address, for want of a CA's key. read
// reads the master's files by path.
func CanLocalize(read func(path string) ([]byte, error), own netip.Addr) error {
	for _, c := range served {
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

// substitute replaces the entry that is the old one, or adds the new one to a list that lacks it.
func substitute[T any](list []T, now T, isOld func(T) bool) []T {
	if i := slices.IndexFunc(list, isOld); i >= 0 {
		list[i] = now
		return list
	}
	return append(list, now)
}

func readCertificate(path string) (*x509.Certificate, error) {
	text, err := durable.ReadBounded(path, maxFile)
	if err != nil {
		return nil, err
	}
	return parseCertificate(path, text)
}

func parseCertificate(path string, text []byte) (*x509.Certificate, error) {
	b, _ := pem.Decode(text)
	if b == nil {
		return nil, fmt.Errorf("%s has no certificate", path)
	}
	c, err := x509.ParseCertificate(b.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return c, nil
}

func readKey(path string) (crypto.Signer, error) {
	text, err := durable.ReadBounded(path, maxFile)
	if err != nil {
		return nil, err
	}
	return parseKey(path, text)
}

func parseKey(path string, text []byte) (crypto.Signer, error) {
	b, _ := pem.Decode(text)
	if b == nil {
		return nil, fmt.Errorf("%s has no key", path)
	}
	var errs []error
	for _, parse := range []func([]byte) (any, error){
		func(d []byte) (any, error) { return x509.ParsePKCS1PrivateKey(d) },
		func(d []byte) (any, error) { return x509.ParseECPrivateKey(d) },
		x509.ParsePKCS8PrivateKey,
	} {
		k, err := parse(b.Bytes)
		if s, ok := k.(crypto.Signer); ok && err == nil {
			return s, nil
		}
		errs = append(errs, err)
	}
	return nil, fmt.Errorf("%s: %w", path, errors.Join(errs...))
}
