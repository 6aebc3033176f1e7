package kubeadm

import (
	"os"
	"strings"
	"testing"
)

// TestRelease checks that the kubelet has the manifests after a removal, whether or not the control plane ran.
func TestRelease(t *testing.T) {
	for _, manifests := range []string{all, hidden} {
		b := newBoard(t, strings.Fields(manifests)...)
		if manifests == all {
			if err := os.WriteFile(b.Mark, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := b.Release(t.Context()); err != nil || b.manifests() != all || b.noted() != "kubelet starts" {
			t.Errorf("with %s: %v, manifests %s, did: %s", manifests, err, b.manifests(), b.noted())
		}
		if _, err := os.Lstat(b.Mark); err == nil {
			t.Error("the mark is left, which lets the pods run without a lease after the next installation")
		}
	}
}
