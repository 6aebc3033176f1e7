//go:build e2e

package etcd

import (
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/replica/etcd/etcdtest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// TestHead: the revision covers a write at once, by gRPC with and without TLS, and by the gateway.
func TestHead(t *testing.T) {
	each(t, func(t *testing.T, program string) {
		for _, c := range []*etcdtest.TLS{nil, etcdtest.NewTLS(t)} {
			s := etcdtest.Start(t, program, filepath.Join(t.TempDir(), "etcd"), "n1", c)
			e := Endpoint{URL: s.URL}
			if c != nil {
				e.CAFile, e.CertFile, e.KeyFile = c.CA, c.Cert, c.Key
			}
			r, err := Connect(t.Context(), e, func() (revlog.Notes, error) { return revlog.Notes{}, nil })
			if err != nil {
				t.Fatal(err)
			}
			for _, gateway := range []bool{false, true} {
				l := r.db.(*live)
				l.noGRPC.Store(gateway)
				s.Put("/registry/a", "1", "")
				if head, err := r.Head(t.Context()); err != nil || head != s.Revision() || l.noGRPC.Load() != gateway {
					t.Errorf("%s: revision %d, want %d: %v; by the gateway: %v", s.URL, head, s.Revision(), err, l.noGRPC.Load())
				}
			}
			r.Close()
		}
	})
}
