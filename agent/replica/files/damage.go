package files

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"
)

// A failing disk leaves a file empty, or replaces its content with zeros or other bytes. The checksums of a manifest do
// not reveal that, because they are computed from the damaged file. So the content itself is checked: against what the
// file's name implies, if the control plane uses the file, and on a standby also against the previous version. A format
// that is unknown here passes.

// ErrDamaged means that a file of the identity has lost its content.
var ErrDamaged = errors.New("is damaged")

const (
	isEmpty   = "it is empty"
	hasZeros  = "it reads as zeros"
	isGarbled = "it is garbled"
)

var (
	keyExtensions  = []string{".crt", ".key", ".pem"}
	textExtensions = []string{".pub", ".conf", ".kubeconfig", ".yaml", ".yml", ".json", ".csv"}
)

// damageByName returns how a file is damaged, judging only by its name and content, or "" if it looks intact. Files
// that the control plane is not known to use always pass.
func (s *Spec) damageByName(path string, data []byte) string {
	if why := damageByFormat(path, data, slices.Contains(s.Needed, path)); why != "" && s.isUsed(path) {
		return why
	}
	return ""
}

// damageByFormat returns why data cannot be the content of a file with this name, or "" if it can. needed means that
// the identity is incomplete without the file, which makes the check stricter.
func damageByFormat(path string, data []byte, needed bool) string {
	isKey := slices.Contains(keyExtensions, filepath.Ext(path))
	mustBeTextOrDER := needed || filepath.Ext(path) == ".crt" || filepath.Base(path) == "sa.key" // other keys may be raw bytes
	switch {
	case len(data) == 0 && (needed || isKey):
		return isEmpty
	case allZeros(data) && (needed || isKey || slices.Contains(textExtensions, filepath.Ext(path))):
		return hasZeros
	case isUnknownBinary(data) && countValidPEM(data) == 0 && mustBeTextOrDER:
		return isGarbled
	}
	return ""
}

// suspiciousZeros is the length of a run of zero bytes that counts as damage in a former text file.
const suspiciousZeros = 64

// damageByChange compares a file's new content with its previous content. It returns the kind of damage if the change
// looks like the work of a failing disk, and "" if it can be an edit.
func (s *Spec) damageByChange(path string, previous, data []byte) string {
	sameSize := len(previous) == len(data) // a failing disk keeps the length, and a change of format rarely does
	switch {
	case len(bytes.TrimSpace(previous)) == 0 || allZeros(previous): // there was no content to lose
	case filepath.Ext(path) == ".crt" && countValidPEM(previous) == 0 && (isText(previous) || isUnknownBinary(previous)): // it never was a certificate
	case len(data) == 0:
		if rootOf(path, s.Applied) == "" { // an emptied manifest is an edit: it removes the manifest's objects
			return isEmpty
		}
	case allZeros(data), isText(previous) && isUnknownBinary(data) && bytes.Contains(data, make([]byte, suspiciousZeros)):
		return hasZeros
	case sameSize && isUnknownBinary(data) && isText(previous) && utf8.Valid(previous):
		return isGarbled
	case (sameSize || isUnknownBinary(data)) && countValidPEM(data) < countValidPEM(previous):
		// Valid certificates or keys were lost, and the file does not look as if it was edited.
		return isGarbled
	}
	return ""
}

// allZeros reports whether data is not empty and consists only of zero bytes.
func allZeros(data []byte) bool { return len(data) > 0 && len(bytes.TrimLeft(data, "\x00")) == 0 }

// isText reports whether data looks like text: UTF-16 with a byte order mark, or UTF-8 without unusual control
// characters. Up to two invalid bytes in a row are allowed, so that letters of Latin-1 pass.
func isText(data []byte) bool {
	if bytes.HasPrefix(data, []byte("\xff\xfe")) || bytes.HasPrefix(data, []byte("\xfe\xff")) {
		return true
	}
	invalidInARow := 0
	for _, r := range string(data) {
		invalidInARow++
		if r != utf8.RuneError {
			invalidInARow = 0
		}
		isUnusualControl := r < ' ' && !strings.ContainsRune("\t\n\v\f\r\x1b", r)
		if invalidInARow > 2 || isUnusualControl {
			return false
		}
	}
	return true
}

// isUnknownBinary reports whether data is neither text nor DER, the binary form of certificates and keys.
func isUnknownBinary(data []byte) bool {
	if isText(data) {
		return false
	}
	var v asn1.RawValue
	rest, err := asn1.Unmarshal(data, &v)
	return err != nil || len(rest) > 0 || v.Tag != asn1.TagSequence
}

// countValidPEM counts the PEM blocks in data, leaving out keys and certificates that do not parse.
func countValidPEM(data []byte) (n int) {
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		var err error
		switch block.Type {
		case "CERTIFICATE":
			_, err = x509.ParseCertificate(block.Bytes)
		case "PUBLIC KEY":
			_, err = x509.ParsePKIXPublicKey(block.Bytes)
		case "PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY":
			if publicKeyOf(pem.EncodeToMemory(block)) == nil {
				continue
			}
		}
		if err == nil {
			n++
		}
	}
	return n
}

// findDamage looks for files that the master's disk has damaged, so that they do not replace this standby's intact
// copies. It returns an error for the first damaged file among those of man that are new or have changed since
// previous, which may be nil.
func (m *Mirror) findDamage(previous, man *Manifest) error {
	previousByPath := map[string]*Entry{}
	if previous != nil {
		for i := range previous.Kept { // files that had vanished on the master may have come back
			previousByPath[previous.Kept[i].Path] = &previous.Kept[i].Entry
		}
		for i := range previous.Entries {
			previousByPath[previous.Entries[i].Path] = &previous.Entries[i]
		}
	}
	for i := range man.Entries {
		e := &man.Entries[i]
		old := previousByPath[e.Path]
		if e.Kind != kindFile || (old != nil && old.SHA256 == e.SHA256) {
			continue
		}
		if err := m.checkForDamage(old, e); err != nil {
			return err
		}
	}
	return nil
}

// checkForDamage returns ErrDamaged if the file that was fetched from the master for entry looks damaged, by itself or
// compared with its previous version old, which may be nil. The error tells where the previous version is kept.
func (m *Mirror) checkForDamage(old, entry *Entry) error {
	data, err := m.readBlob(entry)
	if err != nil {
		return err
	}
	why := m.spec.damageByName(entry.Path, data)
	hint := ""
	if old != nil && old.Kind == kindFile {
		hint = "; this standby keeps the previous version in " + blobPath(m.dir, old.SHA256)
		if oldData, err := m.readBlob(old); err == nil && why == "" {
			why = m.spec.damageByChange(entry.Path, oldData, data)
		}
	}
	if why == "" {
		return nil
	}
	return fmt.Errorf("%s %w: %s%s", entry.Path, ErrDamaged, why, hint)
}

// FindDamage checks the identity that is in place on this host for damaged files. The error is ErrDamaged, or tells why
// the identity could not be listed.
func (s Spec) FindDamage() error {
	man, err := NewScanner(s, 0).Manifest()
	if err != nil {
		return err
	}
	return s.findDamageOnDisk(man.Entries...)
}

// findDamageOnDisk reads the files of the entries from their places on this host, and returns ErrDamaged for the first
// that looks damaged. It skips files that are large or cannot be read.
func (s *Spec) findDamageOnDisk(entries ...Entry) error {
	for _, e := range entries {
		if e.Kind != kindFile || e.Size > maxPEM {
			continue
		}
		data, err := readEntry(&Entry{Path: s.currentPath(e.Path)})
		if why := s.damageByName(e.Path, data); err == nil && why != "" {
			return fmt.Errorf("%s %w: %s", e.Path, ErrDamaged, why)
		}
	}
	return nil
}

// Recheck compares the files of this standby's copy of the identity with their checksums again, to find damage by its
// own disk. After an error the copy counts as empty, so that it is fetched again.
func (m *Mirror) Recheck() error {
	if m.Digest() == "" {
		return nil
	}
	_, err := loadVerified(m.dir, m.spec.Roots)
	if err != nil {
		m.setManifest(nil)
	}
	return err
}
