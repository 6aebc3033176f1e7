package peer

import (
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// LoadAuthority reads the CA that issues, with its key. It fails on a host that does not keep it.
func LoadAuthority(dir string) (*Authority, error) {
	all, err := LoadAuthorities(dir)
	if err != nil {
		return nil, err
	}
	return all[0], nil
}

// LoadAuthorities reads all CAs that this host trusts and has the keys of, the one that issues
// first. It fails without the key of that one.
func LoadAuthorities(dir string) ([]*Authority, error) {
	cas, keys, err := readAuthorities(dir)
	if err != nil {
		return nil, err
	}
	var out []*Authority
	for _, ca := range cas {
		if i := slices.IndexFunc(keys, func(k ed25519.PrivateKey) bool { return keyMatches(k, ca) }); i >= 0 {
			out = append(out, &Authority{cert: ca, key: keys[i]})
		}
	}
	if len(out) == 0 || out[0].cert != cas[0] {
		return nil, fmt.Errorf("this host does not keep the CA's key: %s and %s in %s do not belong together; a server gets it from the others", caCertFile, CAKeyFile, dir)
	}
	return out, nil
}

// readAuthorities reads the CAs that this host trusts, the one that issues first, and all CA
// keys that it stores.
func readAuthorities(dir string) (cas []*x509.Certificate, keys []ed25519.PrivateKey, err error) {
	cas, err = readCerts(filepath.Join(dir, caCertFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, fmt.Errorf("this host belongs to no cluster yet (%w): `relevo init` founds one", err)
	}
	if err != nil {
		return nil, nil, err
	}
	keys, err = readKeys(filepath.Join(dir, CAKeyFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, fmt.Errorf("this host does not keep the CA's key (%s): only servers do, which `relevo members` shows", filepath.Join(dir, CAKeyFile))
	}
	return cas, keys, err
}

// HasAuthority reports whether the key of a CA is on this host.
func HasAuthority(dir string) bool { return len(existing(filepath.Join(dir, CAKeyFile))) > 0 }

// DropAuthority removes the keys of all CAs from this host.
func DropAuthority(dir string) error { return os.Remove(filepath.Join(dir, CAKeyFile)) }

// NextAuthority makes another CA for the cluster and stores its key beside the present one.
// cross is the new CA's key signed by the present CA. No host trusts the new CA yet. With restrict it tells
// members from servers, also if the present one does not.
func NextAuthority(dir string, restrict bool) (ca, cross *x509.Certificate, err error) {
	a, err := LoadAuthority(dir)
	if err != nil {
		return nil, nil, err
	}
	cas, keys, err := readAuthorities(dir)
	if err != nil {
		return nil, nil, err
	}
	b, cross, err := a.next(restrict)
	if err != nil {
		return nil, nil, err
	}
	// Drop the keys of CAs that were proposed and never agreed on, but keep the newest ones: an
	// agreement may still arrive.
	others := 0
	for i := len(keys) - 1; i >= 0; i-- {
		if matchesAny(cas, keys[i]) {
			continue
		}
		if others++; others > keepProposed {
			keys = slices.Delete(keys, i, i+1)
		}
	}
	return b.cert, cross, writeKeys(filepath.Join(dir, CAKeyFile), append(keys, b.key))
}

// keepProposed limits the stored keys of CAs that were proposed and that no host trusts.
const keepProposed = 3

// WriteCAs stores the CAs that this host trusts, the one that issues first.
func WriteCAs(dir string, cas []*x509.Certificate) error {
	was, err := readCerts(filepath.Join(dir, caCertFile))
	if err == nil && slices.EqualFunc(was, cas, (*x509.Certificate).Equal) {
		return nil
	}
	return writeCerts(filepath.Join(dir, caCertFile), cas)
}

// Authorities returns the fingerprints of the CAs whose keys are on this host.
func Authorities(dir string) ([]string, error) {
	keys, err := readKeys(filepath.Join(dir, CAKeyFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var out []string
	for _, k := range keys {
		der, err := x509.MarshalPKIXPublicKey(k.Public())
		if err != nil {
			return nil, err
		}
		sum := sha256.Sum256(der)
		out = append(out, hex.EncodeToString(sum[:16]))
	}
	return out, err
}

// ExportAuthorities returns the keys of CAs that are on this host (PKCS #8), for
// [KeepAuthority] on another server.
func ExportAuthorities(dir string) (out [][]byte, err error) {
	keys, err := readKeys(filepath.Join(dir, CAKeyFile))
	for _, k := range keys {
		der, err := x509.MarshalPKCS8PrivateKey(k)
		if err != nil {
			return nil, err
		}
		out = append(out, der)
	}
	return out, err
}

// KeepAuthority stores keys of CAs that this host trusts. Only servers keep them.
func KeepAuthority(dir string, pkcs8 ...[]byte) error {
	cas, err := readCerts(filepath.Join(dir, caCertFile))
	if err != nil {
		return err
	}
	path := filepath.Join(dir, CAKeyFile)
	if err := checkPrivate(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	keep, _ := readKeys(path) // a damaged file is replaced
	had, ours := len(keep), false
	for _, der := range pkcs8 {
		key, err := parseKey("the CA's key", der)
		if err != nil {
			return err
		}
		if !matchesAny(cas, key) {
			continue // its CA is on the way out, or this host has not heard of it yet
		}
		ours = true
		if !slices.ContainsFunc(keep, func(k ed25519.PrivateKey) bool { return k.Equal(key) }) {
			keep = append(keep, key)
		}
	}
	switch {
	case !ours:
		return errors.New("it is not the key of this cluster's CA")
	case len(keep) == had:
		return nil
	}
	return writeKeys(path, keep)
}

// PruneAuthority removes the keys of CAs that this host trusts no longer.
func PruneAuthority(dir string) error {
	cas, err := readCerts(filepath.Join(dir, caCertFile))
	if err != nil {
		return err
	}
	path := filepath.Join(dir, CAKeyFile)
	keys, err := readKeys(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	left := slices.DeleteFunc(slices.Clone(keys), func(k ed25519.PrivateKey) bool { return !matchesAny(cas, k) })
	switch {
	case len(left) == len(keys):
		return nil
	case len(left) == 0:
		return os.Remove(path)
	}
	return writeKeys(path, left)
}
