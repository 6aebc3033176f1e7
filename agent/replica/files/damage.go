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

// A failing disk leaves a file empty, or puts zeros or other bytes in its place. The checksums of a manifest do not
// show that, since they are computed from the damaged file. So the content is judged: by its name if the file is used,
// and on a standby by its previous version. A format that is not known here passes.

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

// damageByName tells what is wrong with a file for which no sound version is known; "" = nothing.
func (s *Spec) damageByName(path string, data []byte) string {
	if why := damageByFormat(path, data, slices.Contains(s.Needed, path)); why != "" && s.uses(path) {
		return why
	}
	return ""
}

func damageByFormat(path string, data []byte, needed bool) string {
	isKey := slices.Contains(keyExtensions, filepath.Ext(path))
	switch {
	case len(data) == 0 && (needed || isKey):
		return isEmpty
	case allZeros(data) && (needed || isKey || slices.Contains(textExtensions, filepath.Ext(path))):
		return hasZeros
	case isNoise(data) && soundBlocks(data) == 0 && (needed || filepath.Ext(path) == ".crt" || filepath.Base(path) == "sa.key"): // other keys may be raw bytes
		return isGarbled
	}
	return ""
}

// damageByChange tells why data cannot be an edit of was; "" = it can.
func (s *Spec) damageByChange(path string, was, data []byte) string {
	sameSize := len(was) == len(data) // a disk keeps the length, and a change of the format hardly does
	switch {
	case len(bytes.TrimSpace(was)) == 0 || allZeros(was):
	case filepath.Ext(path) == ".crt" && soundBlocks(was) == 0 && (isText(was) || isNoise(was)): // it never was a certificate
	case len(data) == 0:
		if rootOf(path, s.Applied) == "" { // there it removes objects, which the master has done by now
			return isEmpty
		}
	case allZeros(data), isText(was) && isNoise(data) && bytes.Contains(data, make([]byte, 64)):
		return hasZeros
	case sameSize && isNoise(data) && isText(was) && utf8.Valid(was):
		return isGarbled
	case (sameSize || isNoise(data)) && soundBlocks(data) < soundBlocks(was):
		return isGarbled
	}
	return ""
}

func allZeros(data []byte) bool { return len(data) > 0 && len(bytes.TrimLeft(data, "\x00")) == 0 }

// isText accepts UTF-8, the odd letter of Latin-1, and UTF-16 with its mark.
func isText(data []byte) bool {
	if bytes.HasPrefix(data, []byte("\xff\xfe")) || bytes.HasPrefix(data, []byte("\xfe\xff")) {
		return true
	}
	invalid := 0 // in a row
	for _, r := range string(data) {
		if invalid++; r != utf8.RuneError {
			invalid = 0
		}
		if invalid > 2 || r < ' ' && !strings.ContainsRune("\t\n\v\f\r\x1b", r) {
			return false
		}
	}
	return true
}

// isNoise reports whether data is neither text nor DER.
func isNoise(data []byte) bool {
	if isText(data) {
		return false
	}
	var v asn1.RawValue
	rest, err := asn1.Unmarshal(data, &v)
	return err != nil || len(rest) > 0 || v.Tag != asn1.TagSequence
}

// soundBlocks counts the PEM blocks, without keys and certificates that do not parse.
func soundBlocks(data []byte) (n int) {
	for b, rest := pem.Decode(data); b != nil; b, rest = pem.Decode(rest) {
		var err error
		switch b.Type {
		case "CERTIFICATE":
			_, err = x509.ParseCertificate(b.Bytes)
		case "PUBLIC KEY":
			_, err = x509.ParsePKIXPublicKey(b.Bytes)
		case "PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY":
			if publicKeyOf(pem.EncodeToMemory(b)) == nil {
				continue
			}
		}
		if err == nil {
			n++
		}
	}
	return n
}

// findDamage judges the files of man that differ from those of was, which may be nil.
func (m *Mirror) findDamage(was, man *Manifest) error {
	previous := map[string]*Entry{}
	if was != nil {
		for i := range was.Kept {
			previous[was.Kept[i].Path] = &was.Kept[i].Entry
		}
		for i := range was.Entries {
			previous[was.Entries[i].Path] = &was.Entries[i]
		}
	}
	for i := range man.Entries {
		e := &man.Entries[i]
		old := previous[e.Path]
		if e.Kind != kindFile || old != nil && old.SHA256 == e.SHA256 {
			continue
		}
		if err := m.judge(old, e); err != nil {
			return err
		}
	}
	return nil
}

func (m *Mirror) judge(old, e *Entry) error {
	data, err := m.read(e)
	if err != nil {
		return err
	}
	why := m.spec.damageByName(e.Path, data)
	kept := ""
	if old != nil && old.Kind == kindFile {
		kept = "; this standby keeps the previous version in " + blob(m.dir, old.SHA256)
		if before, err := m.read(old); err == nil && why == "" {
			why = m.spec.damageByChange(e.Path, before, data)
		}
	}
	if why == "" {
		return nil
	}
	return fmt.Errorf("%s %w: %s%s", e.Path, ErrDamaged, why, kept)
}

// FindDamage reads the identity that is in place on this host. The error is ErrDamaged, or tells why it was not read.
func (s Spec) FindDamage() error {
	man, err := NewScanner(s, 0).Manifest()
	if err != nil {
		return err
	}
	return s.damageIn(man.Entries...)
}

func (s *Spec) damageIn(entries ...Entry) error {
	for _, e := range entries {
		if e.Kind != kindFile || e.Size > maxPEM {
			continue
		}
		data, err := readEntry(&Entry{Path: s.where(e.Path)})
		if why := s.damageByName(e.Path, data); err == nil && why != "" {
			return fmt.Errorf("%s %w: %s", e.Path, ErrDamaged, why)
		}
	}
	return nil
}

// Recheck compares the mirror's files with their checksums again. After an error it counts as empty.
func (m *Mirror) Recheck() error {
	if m.Digest() == "" {
		return nil
	}
	_, err := load(m.dir, m.spec.Roots)
	if err != nil {
		m.setManifest(nil)
	}
	return err
}
