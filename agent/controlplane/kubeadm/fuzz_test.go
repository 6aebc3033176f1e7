package kubeadm

import (
	"bytes"
	"net/netip"
	"testing"
)

// FuzzParse reads manifests as a master may send them. Turned into those of another host and back, they are
// what they were, unless they name that host already.
func FuzzParse(f *testing.F) {
	f.Add([]byte("spec:\n  containers:\n  - name: etcd\n    image: r/etcd:3.6.5-0\n    command:\n    - etcd\n    - --name=pi1\n    - --initial-cluster=pi1=https://10.0.0.1:2380\n    - --initial-advertise-peer-urls=https://10.0.0.1:2380\n"))
	f.Add([]byte("spec: {containers: [{name: etcd, args: [--name, a]}]}"))
	f.Add([]byte("a: &a [*a]"))
	a, b := Board{"pi1", netip.MustParseAddr("10.0.0.1")}, Board{"pi22", netip.MustParseAddr("10.0.0.222")}
	f.Fuzz(func(t *testing.T, text []byte) {
		if p, err := Parse(text, etcd); err == nil {
			_, _ = p.Version(), p.Flag("name")
		}
		if bytes.Contains(text, []byte(b.Name)) || bytes.Contains(text, []byte(b.Address.String())) {
			return
		}
		there, err := localizeManifest(text, etcd, a, b)
		if err != nil {
			return
		}
		if back, err := localizeManifest(there, etcd, b, a); err == nil && !bytes.Equal(back, text) {
			t.Errorf("%q became %q, and then %q", text, there, back)
		}
	})
}
