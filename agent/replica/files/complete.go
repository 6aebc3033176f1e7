package files

import (
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// maxFlaws limits how many flaws an error names.
const maxFlaws = 9

// checkComplete returns what an identity lacks: a needed file, the content of a certificate or
// key that is empty or cut off, or the right key for a certificate. A control plane that is
// still creating its files, or a full disk, leaves such files behind.
//
// A file that is not known to be used counts only if it was sound in was, which may be nil.
func (s *Spec) checkComplete(was, man *Manifest, read readFunc) error {
	now := man.byPath()
	before := was.byPath()
	var flaws []string
	for _, n := range s.Needed {
		if e := now[n]; e == nil || e.Kind == kindDir {
			flaws = append(flaws, n+" is missing")
		} else if e.Kind == kindFile && e.Size == 0 {
			flaws = append(flaws, n+" is empty")
		}
	}
	for _, e := range man.Entries {
		for _, check := range []pemCheck{checkPEM, checkPair} {
			_, flaw, err := check(now, e.Path, read)
			if err != nil {
				return fmt.Errorf("%s: %w", e.Path, err)
			}
			if flaw == "" || len(flaws) >= maxFlaws || slices.Contains(flaws, flaw) {
				continue
			}
			if wasSound, _, _ := check(before, e.Path, read); wasSound || s.uses(e.Path) {
				flaws = append(flaws, flaw)
			}
		}
	}
	if len(flaws) > 0 {
		return errors.New(strings.Join(flaws, "; "))
	}
	return nil
}

func (man *Manifest) byPath() map[string]*Entry {
	entries := map[string]*Entry{}
	if man != nil {
		for i := range man.Entries {
			entries[man.Entries[i].Path] = &man.Entries[i]
		}
	}
	return entries
}

// pemCheck judges one file. One to which it does not apply is neither sound nor flawed.
type pemCheck func(entries map[string]*Entry, path string, read readFunc) (sound bool, flaw string, err error)

func checkPEM(entries map[string]*Entry, path string, read readFunc) (sound bool, flaw string, err error) {
	e := entries[path]
	if e == nil || !hasExtension(e, keyExtensions...) {
		return false, "", nil
	}
	text, err := read(e)
	if err != nil {
		return false, "", err
	}
	block, _ := pem.Decode(text)
	switch {
	case len(text) == 0:
		return false, path + " is empty", nil
	case block == nil && strings.Contains(string(text), "-----BEGIN"):
		return false, path + " is cut off", nil
	}
	return block != nil, "", nil
}

// checkPair compares a certificate with the key of the same name.
func checkPair(entries map[string]*Entry, path string, read readFunc) (sound bool, flaw string, err error) {
	certFile := entries[path]
	keyFile := entries[strings.TrimSuffix(path, ".crt")+".key"]
	if certFile == nil || keyFile == nil || !hasExtension(certFile, ".crt") || !hasExtension(keyFile, ".key") {
		return false, "", nil
	}
	certText, certErr := read(certFile)
	keyText, keyErr := read(keyFile)
	cert := firstCert(certText)
	key := publicKeyOf(keyText)
	switch {
	case cert == nil || key == nil:
		return false, "", errors.Join(certErr, keyErr)
	case !key.Equal(cert.PublicKey):
		return false, keyFile.Path + " is not the key of " + path, nil
	}
	return true, "", nil
}
