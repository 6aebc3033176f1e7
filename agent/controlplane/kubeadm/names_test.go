package kubeadm

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io/fs"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func put(t *testing.T, path, kind string, der []byte, err error) {
	t.Helper()
	if err == nil {
		err = os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestNameServer adds two names to a certificate to which a person had added others, and removes them again.
func TestNameServer(t *testing.T) {
	dir, both := t.TempDir(), []string{"10.77.0.100", "master.example.org"}
	pki := filepath.Join(dir, "pki")
	if err := os.Mkdir(pki, 0o755); err != nil {
		t.Fatal(err)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	end := time.Now().Add(time.Hour).Truncate(time.Second).UTC()
	ca := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "kubernetes"}, NotAfter: end, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	der, err := x509.CreateCertificate(rand.Reader, ca, ca, key.Public(), key)
	put(t, filepath.Join(pki, "ca.crt"), "CERTIFICATE", der, err)
	own := &x509.Certificate{SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "kube-apiserver"}, NotAfter: end,
		DNSNames: []string{"kubernetes", "n1", "api.example.org"}, IPAddresses: []net.IP{net.IPv4(10, 96, 0, 1), net.IPv4(10, 77, 0, 1), net.ParseIP("fd00::1")}}
	der, err = x509.CreateCertificate(rand.Reader, own, ca, key.Public(), key)
	put(t, filepath.Join(pki, "apiserver.crt"), "CERTIFICATE", der, err)

	if err := ChangeAPIServerNames(dir, both, nil); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "let the holder of the cluster's CA sign one") {
		t.Errorf("without the CA's key: %v", err)
	}
	der, err = x509.MarshalECPrivateKey(key)
	put(t, filepath.Join(pki, "ca.key"), "EC PRIVATE KEY", der, err)
	for _, valid := range []bool{true, true, false} {
		with, without, want := both, []string(nil), 8
		if !valid {
			with, without, want = nil, both, 6
		}
		if err := ChangeAPIServerNames(dir, with, without); err != nil {
			t.Fatal(err)
		}
		c, err := ServerCertificate(dir)
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		if ca, err := readCertificate(filepath.Join(pki, "ca.crt")); err == nil {
			roots.AddCert(ca)
		}
		if _, err := c.Verify(x509.VerifyOptions{Roots: roots, DNSName: "fd00::1"}); err != nil {
			t.Error(err)
		}
		if (c.VerifyHostname(both[0]) == nil) != valid || (c.VerifyHostname(both[1]) == nil) != valid || len(c.IPAddresses)+len(c.DNSNames) != want || !slices.Equal(c.DNSNames[:3], own.DNSNames) || !c.NotAfter.Equal(end) || c.Subject.CommonName != "kube-apiserver" {
			t.Errorf("valid %v: %v %v until %v", valid, c.DNSNames, c.IPAddresses, c.NotAfter)
		}
	}
}
