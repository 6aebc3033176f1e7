package main

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"
)

// renewBefore is the remaining life from which a start renews a certificate.
const renewBefore = 120 * 24 * time.Hour

// pair is a certificate with its key.
type pair struct {
	path string // of the files, without .crt and .key
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func (p *pair) load() error {
	text, err := os.ReadFile(p.path + ".crt")
	if err != nil {
		return err
	}
	b, _ := pem.Decode(text)
	if b == nil {
		return fmt.Errorf("%s.crt is no certificate", p.path)
	}
	if p.cert, err = x509.ParseCertificate(b.Bytes); err != nil {
		return err
	}
	p.key, err = loadKey(p.path + ".key")
	return err
}

func loadKey(path string) (*ecdsa.PrivateKey, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	b, _ := pem.Decode(text)
	if b == nil {
		return nil, fmt.Errorf("%s is no key", path)
	}
	return x509.ParseECPrivateKey(b.Bytes)
}

func makeKey(path string) (*ecdsa.PrivateKey, error) {
	if _, err := os.Stat(path); err == nil {
		return loadKey(path)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, err
	}
	return key, write(path, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), 0o600)
}

// ensurePair loads the pair, or creates it, signed by ca or by itself. An existing pair stays,
// unless it is a leaf that ends soon or lacks a name.
func ensurePair(path string, ca *pair, t *x509.Certificate) (*pair, error) {
	p := &pair{path: path}
	err := p.load()
	switch {
	case err == nil && (ca == nil || time.Until(p.cert.NotAfter) > renewBefore && covers(p.cert, t)):
		return p, nil
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return nil, err
	}
	if p.key, err = makeKey(path + ".key"); err != nil {
		return nil, err
	}
	t.SerialNumber, err = rand.Int(rand.Reader, big.NewInt(1<<62))
	if err != nil {
		return nil, err
	}
	// k3s backdates by less than a day, but the clock may be set back during a test.
	t.NotBefore, t.KeyUsage = time.Now().Add(-24*time.Hour), t.KeyUsage|x509.KeyUsageDigitalSignature
	signer, parent := p.key, t
	if ca == nil {
		t.IsCA, t.BasicConstraintsValid, t.KeyUsage, t.NotAfter = true, true, x509.KeyUsageCertSign, time.Now().AddDate(10, 0, 0)
	} else {
		signer, parent, t.NotAfter = ca.key, ca.cert, time.Now().AddDate(1, 0, 0)
	}
	der, err := x509.CreateCertificate(rand.Reader, t, parent, p.key.Public(), signer)
	if err != nil {
		return nil, err
	}
	if p.cert, err = x509.ParseCertificate(der); err != nil {
		return nil, err
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	if ca != nil { // the chain
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.cert.Raw})...)
	}
	return p, write(path+".crt", text, 0o644)
}

func covers(c, want *x509.Certificate) bool {
	for _, n := range want.DNSNames {
		if c.VerifyHostname(n) != nil {
			return false
		}
	}
	for _, ip := range want.IPAddresses {
		if c.VerifyHostname(ip.String()) != nil {
			return false
		}
	}
	return true
}

// identity creates the files below DATA_DIR/server that identify the cluster, or uses the
// existing ones.
func (o *options) identity() error {
	tls := func(name string) string { return filepath.Join(o.serverDir(), "tls", name) }
	cas := map[string]*pair{}
	for _, name := range []string{"server-ca", "client-ca", "request-header-ca", "etcd/server-ca", "etcd/peer-ca"} {
		ca, err := ensurePair(tls(name), nil, &x509.Certificate{Subject: pkix.Name{CommonName: fmt.Sprintf("k3s-%s@%d", name, time.Now().Unix())}})
		if err != nil {
			return fmt.Errorf("the CA %s: %w", name, err)
		}
		cas[name] = ca
	}
	for _, c := range []struct{ name, ca, who, group, config string }{
		{"client-admin", "client-ca", "system:admin", "system:masters", "admin"},
		{"client-controller", "client-ca", "system:kube-controller-manager", "", "controller"},
		{"client-scheduler", "client-ca", "system:kube-scheduler", "", "scheduler"},
		{"client-kube-apiserver", "client-ca", "system:apiserver", "system:masters", "api-server"},
		{"client-k3s-cloud-controller", "client-ca", "k3s-cloud-controller-manager", "", "cloud-controller"},
		{"client-auth-proxy", "request-header-ca", "system:auth-proxy", "", ""},
		{"etcd/client", "etcd/server-ca", "etcd-client", "", ""},
		{"etcd/server-client", "etcd/server-ca", "etcd-server", "", ""},
		{"etcd/peer-server-client", "etcd/peer-ca", "etcd-peer", "", ""},
	} {
		t := &x509.Certificate{Subject: pkix.Name{CommonName: c.who}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
		if c.group != "" {
			t.Subject.Organization = []string{c.group}
		}
		if _, err := ensurePair(tls(c.name), cas[c.ca], t); err != nil {
			return fmt.Errorf("the certificate %s: %w", c.name, err)
		}
		if c.config == "" {
			continue
		}
		path := filepath.Join(o.serverDir(), "cred", c.config+".kubeconfig")
		if err := o.kubeconfig(path, tls("server-ca.crt"), tls(c.name)); err != nil {
			return err
		}
	}
	serving := &x509.Certificate{Subject: pkix.Name{CommonName: "kube-apiserver"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		DNSNames: []string{"localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"}}
	for _, n := range append([]string{"127.0.0.1", "10.43.0.1", o.nodeName, o.nodeIP, o.advertise}, o.tlsSAN...) {
		if ip := net.ParseIP(n); ip != nil {
			serving.IPAddresses = append(serving.IPAddresses, ip)
		} else if n != "" {
			serving.DNSNames = append(serving.DNSNames, n)
		}
	}
	p, err := ensurePair(tls("serving-kube-apiserver"), cas["server-ca"], serving)
	if err != nil {
		return fmt.Errorf("the serving certificate: %w", err)
	}
	if err := writeDynamicCert(p); err != nil {
		return err
	}
	for _, name := range []string{"service.key", "client-kubelet.key", "serving-kubelet.key"} {
		if _, err := makeKey(tls(name)); err != nil {
			return err
		}
	}
	return symlink("service.key", tls("service.current.key"))
}

// kubeconfig writes a kubeconfig that refers to files.
func (o *options) kubeconfig(path, ca, pair string) error {
	return write(path, fmt.Appendf(nil, `apiVersion: v1
kind: Config
clusters:
- name: local
  cluster: {server: "https://127.0.0.1:%s", certificate-authority: %s}
users:
- name: user
  user: {client-certificate: %s.crt, client-key: %[3]s.key}
contexts:
- name: Default
  context: {cluster: local, user: user}
current-context: Default
`, o.innerPort(), ca, pair), 0o600)
}

// adminConfig writes the kubeconfig that people copy, which contains everything.
func (o *options) adminConfig() error {
	tls := filepath.Join(o.serverDir(), "tls")
	var data [3]string
	for i, name := range []string{"server-ca.crt", "client-admin.crt", "client-admin.key"} {
		text, err := os.ReadFile(filepath.Join(tls, name))
		if err != nil {
			return err
		}
		data[i] = base64.StdEncoding.EncodeToString(text)
	}
	return errors.Join(os.MkdirAll(filepath.Dir(o.adminFile), 0o755), write(o.adminFile, fmt.Appendf(nil, `apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: %s
    server: https://127.0.0.1:%s
  name: default
contexts:
- context:
    cluster: default
    user: default
  name: default
current-context: default
kind: Config
preferences: {}
users:
- name: default
  user:
    client-certificate-data: %s
    client-key-data: %s
`, data[0], o.port, data[1], data[2]), 0o600))
}

// writeDynamicCert writes the serving certificate in the form in which k3s keeps it.
func writeDynamicCert(p *pair) error {
	crt, err := os.ReadFile(p.path + ".crt")
	if err != nil {
		return err
	}
	key, err := os.ReadFile(p.path + ".key")
	if err != nil {
		return err
	}
	text, err := json.Marshal(map[string]any{"kind": "Secret", "apiVersion": "v1", "type": "kubernetes.io/tls",
		"metadata": map[string]any{"name": "k3s-serving", "namespace": "kube-system"}, "data": map[string][]byte{"tls.crt": crt, "tls.key": key}})
	if err != nil {
		return err
	}
	return write(filepath.Join(filepath.Dir(p.path), "dynamic-cert.json"), text, 0o600)
}

func digest(c *x509.Certificate) string {
	sum := sha256.Sum256(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw}))
	return hex.EncodeToString(sum[:])
}

func symlink(to, path string) error {
	if _, err := os.Lstat(path); err == nil {
		return nil
	}
	return os.Symlink(to, path)
}

// write replaces a file if its content has changed.
func write(path string, text []byte, mode os.FileMode) error {
	if was, err := os.ReadFile(path); err == nil && bytes.Equal(was, text) {
		return nil
	}
	tmp := path + ".tmp"
	if err := os.WriteFile(tmp, text, mode); err != nil {
		return err
	}
	return os.Rename(tmp, path)
}
