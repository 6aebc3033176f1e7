package target

import (
	"cmp"
	"crypto/x509"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// Roots reads the host's CA certificates again when they have changed. crypto/x509 reads them once in the life of a
// process. The zero value is ready to use.
type Roots struct {
	mu      sync.Mutex
	changed [2]time.Time // the bundle, and the directory
	pool    *x509.CertPool
}

// current returns nil, which stands for those of crypto/x509, on a system without Debian's bundle.
func (r *Roots) current() *x509.CertPool {
	bundle, dir := cmp.Or(os.Getenv("SSL_CERT_FILE"), "/etc/ssl/certs/ca-certificates.crt"), cmp.Or(os.Getenv("SSL_CERT_DIR"), "/etc/ssl/certs")
	var changed [2]time.Time
	for i, path := range []string{bundle, dir} {
		if info, err := os.Stat(path); err == nil {
			changed[i] = info.ModTime()
		}
	}
	if changed[0].IsZero() {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pool != nil && changed == r.changed {
		return r.pool
	}
	paths := []string{bundle}
	for _, dir := range filepath.SplitList(dir) {
		entries, _ := os.ReadDir(dir) // the bundle is enough
		for _, e := range entries {
			if path := filepath.Join(dir, e.Name()); path != bundle && filepath.Ext(path) != ".0" { // a link by hash repeats a file
				paths = append(paths, path)
			}
		}
	}
	r.pool, r.changed = x509.NewCertPool(), changed
	for _, path := range paths {
		if pem, err := os.ReadFile(path); err == nil {
			r.pool.AppendCertsFromPEM(pem)
		}
	}
	return r.pool
}
