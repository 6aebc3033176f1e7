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

// checkComplete returns an error that lists the flaws of the identity in man: a needed file is missing or empty, a
// certificate or key is empty or cut off, or a key does not belong to its certificate. A control plane that is still
// creating its files, or a full disk, leaves such files behind.
//
// A flaw in a file that the control plane is not known to use counts only if the file was sound in previous, which may
// be nil.
func (s *Spec) checkComplete(previous, man *Manifest, read readFunc) error {
	entries := man.byPath()
	previousEntries := previous.byPath()
	var flaws []string
	for _, path := range s.Needed {
		if e := entries[path]; e == nil || e.Kind == kindDir {
			flaws = append(flaws, path+" is missing")
		} else if e.Kind == kindFile && e.Size == 0 {
			flaws = append(flaws, path+" is empty")
		}
	}
	for _, e := range man.Entries {
		for _, check := range []pemCheck{checkPEM, checkPair} {
			_, flaw, err := check(entries, e.Path, read)
			if err != nil {
				return fmt.Errorf("%s: %w", e.Path, err)
			}
			if flaw == "" || len(flaws) >= maxFlaws || slices.Contains(flaws, flaw) {
				continue
			}
			// A stray file that was already flawed before must not make the whole identity incomplete.
			if wasSound, _, _ := check(previousEntries, e.Path, read); wasSound || s.isUsed(e.Path) {
				flaws = append(flaws, flaw)
			}
		}
	}
	if len(flaws) > 0 {
		return errors.New(strings.Join(flaws, "; "))
	}
	return nil
}

// byPath returns the manifest's entries by their paths. man may be nil.
func (man *Manifest) byPath() map[string]*Entry {
	entries := map[string]*Entry{}
	if man != nil {
		for i := range man.Entries {
			entries[man.Entries[i].Path] = &man.Entries[i]
		}
	}
	return entries
}

// pemCheck checks the file at path among entries. If the check does not apply to the file, sound is false and flaw is
// "".
type pemCheck func(entries map[string]*Entry, path string, read readFunc) (sound bool, flaw string, err error)

// checkPEM is a pemCheck that finds a certificate or key file that is empty, or that is cut off within its first PEM
// block.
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

// checkPair is a pemCheck that finds a certificate NAME.crt whose public key does not match the private key in
// NAME.key.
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
