package kube

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

// TestBoundServer reaches a server that listens at one address alone, with the certificate in a kubeconfig.
func TestBoundServer(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if len(r.TLS.PeerCertificates) == 0 {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	s.Listener.Close()
	var err error
	if s.Listener, err = net.Listen("tcp", "127.0.0.77:0"); err != nil {
		t.Fatal(err)
	}
	s.TLS = &tls.Config{ClientAuth: tls.RequestClientCert}
	s.StartTLS()
	defer s.Close()
	key, err := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	dir, cert := t.TempDir(), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	for name, text := range map[string][]byte{"ca.crt": cert, "admin.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
		"admin.conf": fmt.Appendf(nil, "users:\n- user: {token: x}\n- user: {client-certificate-data: %s, client-key: admin.key}\n", base64.StdEncoding.EncodeToString(cert)),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	ready := func(cfg Config) error {
		cfg.URL = fmt.Sprint("https://127.0.0.1:", s.Listener.Addr().(*net.TCPAddr).Port)
		c, err := New(cfg)
		if err == nil {
			defer c.Close()
			_, err = c.Ready(t.Context())
		}
		return err
	}
	admin := Config{CAFile: dir + "/ca.crt", ClientCertFile: dir + "/admin.conf", ClientKeyFile: dir + "/admin.conf"}
	if err := ready(admin); err != nil {
		t.Fatal(err)
	}
	for name, cfg := range map[string]Config{
		"no credentials": {CAFile: admin.CAFile}, "no such file": {CAFile: admin.CAFile, ClientCertFile: dir + "/x.conf", ClientKeyFile: dir + "/x.conf"},
		"another name": {CAFile: admin.CAFile, ServerName: "moon"},
	} {
		if err := ready(cfg); !Inconclusive(err) {
			t.Errorf("%s: %v counts against the API", name, err)
		}
	}
	s.Close()
	if err := ready(admin); err == nil || Inconclusive(err) {
		t.Errorf("a server that is gone: %v", err)
	}
}

func TestInconclusiveCanary(t *testing.T) {
	for _, tt := range []struct {
		code         int
		message      string
		inconclusive bool
	}{
		{403, "forbidden", true}, {401, "Unauthorized", true}, {500, "failed calling webhook", true}, {422, "denied by a policy", true},
		{500, "etcdserver: request timed out", false}, {409, "conflict", false}, {504, "timeout", false},
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(tt.code)
			fmt.Fprintf(w, `{"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": %q, "code": %d}`, tt.message, tt.code)
		}))
		c, err := New(Config{URL: s.URL})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Canary(t.Context(), "n1", 1); err == nil || Inconclusive(err) != tt.inconclusive {
			t.Errorf("%d: %v", tt.code, err)
		}
		c.Close()
		s.Close()
	}
}
