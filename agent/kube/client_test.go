package kube

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

// TestCredentials checks what a client shows of itself, and that it reads a token again after
// the API refused it: tokens are renewed while the agent runs.
func TestCredentials(t *testing.T) {
	var token atomic.Value
	token.Store("Bearer one")
	closed := make(chan struct{}, 10)
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != token.Load() {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		_, _ = w.Write([]byte("[+]" + r.Proto + "," + r.UserAgent() + "," + r.TLS.PeerCertificates[0].Subject.Organization[0] + " ok\n"))
	}))
	s.Config.ConnState = func(_ net.Conn, is http.ConnState) {
		if is == http.StateClosed {
			closed <- struct{}{}
		}
	}
	s.EnableHTTP2 = true
	s.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	s.StartTLS()
	t.Cleanup(s.Close)

	// The server's certificate is good enough for the client, too.
	key, err := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	crt := write(t, dir, "crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})))
	c, err := New(Config{URL: s.URL, CAFile: crt, ClientCertFile: crt, TokenFile: write(t, dir, "token", "one\n"),
		ClientKeyFile: write(t, dir, "key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))})
	if err != nil {
		t.Fatal(err)
	}
	answers := func(want string) {
		t.Helper()
		r, err := c.Ready(t.Context())
		if err != nil || len(r.Checks) != 1 || r.Checks[0].Name != want {
			t.Fatalf("the API said %+v, %v; expected %q", r, err, want)
		}
	}
	const known = "HTTP/1.1,relevo,Acme"
	answers(known)
	token.Store("Bearer two")
	write(t, dir, "token", "two")
	if _, err := c.Ready(t.Context()); err == nil || !strings.Contains(err.Error(), "credentials in candidate.control_plane.api are not accepted") {
		t.Fatalf("with an old token: %v", err)
	}
	answers(known)
	c.Close()
	<-closed
}

func TestBadFiles(t *testing.T) {
	dir := t.TempDir()
	for want, cfg := range map[string]Config{
		"no such file":       {TokenFile: filepath.Join(dir, "none")},
		"read empty token":   {TokenFile: write(t, dir, "token", " \n")},
		"empty.crt is empty": {CAFile: write(t, dir, "empty.crt", "")},
		"root certificates":  {CAFile: write(t, dir, "ca", "text")},
		"none.key: no such ": {ClientCertFile: write(t, dir, "crt", "text"), ClientKeyFile: filepath.Join(dir, "none.key")},
	} {
		cfg.URL = "https://127.0.0.1:1"
		if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), want) || !strings.HasPrefix(err.Error(), "prepare the client of https://127.0.0.1:1: ") {
			t.Errorf("with %+v: %v; expected %q", cfg, err, want)
		}
	}
}

// write writes a file and returns its path.
func write(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
