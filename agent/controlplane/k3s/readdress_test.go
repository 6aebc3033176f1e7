package k3s

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestReaddressOnlyNodeIP has NODE where the address changes. Similar addresses stay.
func TestReaddressOnlyNodeIP(t *testing.T) {
	for _, form := range []string{
		"node-ip: NODE # was 10.0.0.1\r\ntls-san: 10.0.0.1\r\n",
		"{tls-san: [10.0.0.100], node-ip: 'fd00::1, NODE'}\n",
		"node-ip:\n    - NODE\n",
	} {
		root := t.TempDir()
		file := filepath.Join(root, ConfigFile)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(strings.Replace(form, "NODE", "10.0.0.1", 1)), 0o600); err != nil {
			t.Fatal(err)
		}
		s := &Settings{flags: map[string][]setting{}}
		if err := s.readFiles(root, ConfigFile); err != nil {
			t.Fatal(err)
		}
		_, got, err := s.Readdress(root, netip.MustParsePrefix("10.0.0.7/24"), func(netip.Addr) bool { return false })
		if want := strings.Replace(form, "NODE", "10.0.0.7", 1); err != nil || string(got) != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}
