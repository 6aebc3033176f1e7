package files

import (
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// checkComplete returns what an identity lacks: a needed file, the content of a certificate or
// key that is empty or cut off, or the right key for a certificate. A control plane that is
// still creating its files, or a full disk, leaves such files behind.
func checkComplete(man *Manifest, needed []string, read readFunc) error {
	byPath := map[string]*Entry{}
	for i := range man.Entries {
		byPath[man.Entries[i].Path] = &man.Entries[i]
	}
	var errs []string
	bad := func(format string, args ...any) { errs = append(errs, fmt.Sprintf(format, args...)) }
	for _, n := range needed {
		if e := byPath[n]; e == nil || e.Kind == kindDir {
			bad("%s is missing", n)
		} else if e.Kind == kindFile && e.Size == 0 {
			bad("%s is empty", n)
		}
	}
	for i := range man.Entries {
		e := &man.Entries[i]
		if !hasExtension(e, ".crt", ".key", ".pem") || len(errs) > 8 {
			continue
		}
		text, err := read(e)
		switch {
		case err != nil:
			return fmt.Errorf("%s: %w", e.Path, err)
		case len(text) == 0:
			if !slices.Contains(needed, e.Path) {
				bad("%s is empty", e.Path)
			}
			continue
		case !strings.Contains(string(text), "-----BEGIN"):
			continue // not in PEM form
		}
		if b, _ := pem.Decode(text); b == nil {
			bad("%s is cut off", e.Path)
			continue
		}
		base, isCert := strings.CutSuffix(e.Path, ".crt")
		k := byPath[base+".key"]
		if !isCert || k == nil || k.Kind != kindFile || k.Size == 0 || k.Size > maxPEM {
			continue
		}
		cert := firstCert(text)
		key, err := read(k)
		if cert == nil || err != nil {
			continue
		}
		if pub := publicKeyOf(key); pub != nil && !pub.Equal(cert.PublicKey) {
			bad("%s is not the key of %s", k.Path, e.Path)
		}
	}
	if len(errs) > 0 {
		return errors.New(strings.Join(errs, "; "))
	}
	return nil
}
