package staging

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/kube/kubeconfig"
	"relevo.dev/relevo/agent/replica/files"
)

// TestRefreshed: a backup whose certificates have expired starts at another virtual IP.
func TestRefreshed(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, now := t.TempDir(), time.Now()
	move := Move{netip.MustParseAddr("10.0.0.250"), netip.MustParseAddr("10.1.0.250")}
	public, key, err := ed25519.GenerateKey(nil)
	must(err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	must(err)
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: "ca"}, IsCA: true, BasicConstraintsValid: true, NotAfter: now.AddDate(5, 0, 0)}
	sign := func(c *x509.Certificate) []byte {
		der, err := x509.CreateCertificate(rand.Reader, c, ca, public, key)
		must(err)
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	}
	leaf := sign(&x509.Certificate{NotAfter: now.Add(-time.Hour), IPAddresses: []net.IP{move.From.AsSlice()}})
	for name, text := range map[string][]byte{
		"ca.crt": sign(ca), "ca.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), "api.crt": leaf,
		"admin.conf": base64.StdEncoding.AppendEncode([]byte("kind: Config\nserver: https://10.0.0.250\nclient-certificate-data: "), leaf),
	} {
		must(os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	spec := files.Spec{Roots: []string{dir}}
	saved, err := files.NewScanner(spec, time.Minute).Export()
	must(err)
	backup := &archive.Contents{Files: map[string][]byte{archive.IdentityList: saved.Manifest}}
	backup.Put(archive.IdentityDir, saved.Files)

	if _, changed, err := Refreshed(backup, now.AddDate(0, 0, -1), Move{}); err != nil || len(changed) > 0 {
		t.Errorf("before the expiry: %v, %v", changed, err)
	}
	got, _, err := Refreshed(backup, now, move)
	must(err)
	must(files.Import(t.Context(), t.TempDir(), spec, got))
	head, data, _ := strings.Cut(string(got.Files[dir+"/admin.conf"]), "-data: ")
	embedded, err := base64.StdEncoding.DecodeString(data)
	must(err)
	if !strings.Contains(head, "https://10.1.0.250") {
		t.Errorf("the kubeconfig has %q", head)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(saved.Files[dir+"/ca.crt"])
	for _, text := range [][]byte{got.Files[dir+"/api.crt"], embedded} {
		_, err := kubeconfig.Certificates(text)[0].Verify(x509.VerifyOptions{Roots: roots, DNSName: move.To.String()})
		must(err)
	}
}
