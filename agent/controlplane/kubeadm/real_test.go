//go:build e2e

package kubeadm_test

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/test/hosts"
)

// phases lists those of `kubeadm init` that write files and need no cluster.
var phases = []string{"certs all", "kubeconfig admin", "kubeconfig super-admin", "kubeconfig controller-manager", "kubeconfig scheduler", "control-plane all", "etcd local"}

// initFiles lets a real kubeadm write the files of a control plane below root. Files that are there stay.
func initFiles(t *testing.T, programs, root string, b kubeadm.Board) {
	t.Helper()
	config := fmt.Sprintf(`apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: "%s"}
nodeRegistration: {name: %s, criSocket: unix:///run/containerd/containerd.sock}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.3
controlPlaneEndpoint: 10.77.0.100:6443
`, b.Address, b.Name)
	for _, dir := range []string{"etc", "tmp"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(root, "kubeadm.yaml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, p := range phases {
		args := append([]string{"--rootfs", root, "init", "phase"}, strings.Fields(p)...)
		if out, err := exec.CommandContext(t.Context(), filepath.Join(programs, "kubeadm"), append(args, "--config", "/kubeadm.yaml")...).CombinedOutput(); err != nil {
			t.Fatalf("kubeadm init phase %s: %v\n%s", p, err, out)
		}
	}
}

// secrets are different each time that kubeadm writes a kubeconfig.
var secrets = regexp.MustCompile(`(client-certificate-data|client-key-data): \S+`)

// TestLocalizeAsKubeadm compares what Localize makes of a master's files with those that kubeadm itself
// writes on the other host.
func TestLocalizeAsKubeadm(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: kubeadm changes its root directory, which needs root")
	}
	programs, err := hosts.Kubernetes(t.Context(), os.Stderr)
	if skip, ok := errors.AsType[*hosts.SkipError](err); ok {
		t.Skip("SKIPPED: " + skip.Reason)
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, boards := range map[string][2]kubeadm.Board{
		// The address and the name of one are the beginning of the other's.
		"IPv4": {{Name: "pi1", Address: netip.MustParseAddr("10.77.0.1")}, {Name: "pi10", Address: netip.MustParseAddr("10.77.0.10")}},
		"back": {{Name: "pi10", Address: netip.MustParseAddr("10.77.0.10")}, {Name: "pi1", Address: netip.MustParseAddr("10.77.0.1")}},
		"IPv6": {{Name: "a", Address: netip.MustParseAddr("fd00::1")}, {Name: "b.lan", Address: netip.MustParseAddr("fd00::1:1")}},
	} {
		master, own, want := boards[0], boards[1], t.TempDir()
		got := t.TempDir()
		initFiles(t, programs, got, master)
		dir, other := filepath.Join(got, kubeadm.Dir), filepath.Join(want, kubeadm.Dir)
		if err := os.MkdirAll(other, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.CopyFS(filepath.Join(other, "pki"), os.DirFS(filepath.Join(dir, "pki"))); err != nil {
			t.Fatal(err)
		}
		for _, f := range []string{"apiserver", "etcd/server", "etcd/peer"} {
			for _, end := range []string{".crt", ".key"} {
				if err := os.Remove(filepath.Join(other, "pki", f+end)); err != nil {
					t.Fatal(err)
				}
			}
		}
		initFiles(t, programs, want, own)
		read := func(path string) ([]byte, error) { return os.ReadFile(filepath.Join(got, path)) }
		if err := kubeadm.CanLocalize(read, own.Address); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		for range 2 { // the second time changes nothing
			if err := kubeadm.Localize(dir, own); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		compared := 0
		if err := fs.WalkDir(os.DirFS(other), ".", func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() || strings.HasSuffix(path, ".key") {
				return err
			}
			a, b := filepath.Join(dir, path), filepath.Join(other, path)
			if strings.HasSuffix(path, ".crt") {
				compareCertificates(t, name, a, b)
			} else if x, y := secrets.ReplaceAllString(readFile(t, a), ""), secrets.ReplaceAllString(readFile(t, b), ""); x != y {
				t.Errorf("%s: %s has\n%s\nand kubeadm writes\n%s", name, path, x, y)
			}
			compared++
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if compared < 18 {
			t.Errorf("%s: only %d files were compared", name, compared)
		}
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// compareCertificates compares all that a client sees, and checks that the key beside a certificate is its.
func compareCertificates(t *testing.T, name, path, want string) {
	t.Helper()
	parse := func(path string) *x509.Certificate {
		b, _ := pem.Decode([]byte(readFile(t, path)))
		if b == nil {
			t.Fatalf("%s has no certificate", path)
		}
		c, err := x509.ParseCertificate(b.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	a, b := parse(path), parse(want)
	if a.Subject.String() != b.Subject.String() || fmt.Sprint(a.DNSNames) != fmt.Sprint(b.DNSNames) || fmt.Sprint(a.IPAddresses) != fmt.Sprint(b.IPAddresses) || a.KeyUsage != b.KeyUsage || fmt.Sprint(a.ExtKeyUsage) != fmt.Sprint(b.ExtKeyUsage) || a.IsCA != b.IsCA {
		t.Errorf("%s: %s is for %s %v %v, and kubeadm's for %s %v %v", name, path, a.Subject, a.DNSNames, a.IPAddresses, b.Subject, b.DNSNames, b.IPAddresses)
	}
	key, _ := pem.Decode([]byte(readFile(t, strings.TrimSuffix(path, ".crt")+".key")))
	k, err := x509.ParsePKCS1PrivateKey(key.Bytes)
	if err != nil || !k.PublicKey.Equal(a.PublicKey) {
		t.Errorf("%s: the key beside %s is another one (%v)", name, path, err)
	}
}
