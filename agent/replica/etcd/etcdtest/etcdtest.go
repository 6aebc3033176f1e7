// Package etcdtest starts real etcds for tests, and writes to them.
package etcdtest

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/ports"
)

// Programs returns the etcds to test with: those of $RELEVO_TEST_ETCD (a list of paths), or Debian's and that of
// test/kine. Getting them takes minutes, so tests that call it have the build tag e2e.
func Programs(t testing.TB) []string {
	t.Helper()
	if p := os.Getenv("RELEVO_TEST_ETCD"); p != "" {
		return filepath.SplitList(p)
	}
	debian, err := hosts.Unpacked(t.Context(), os.Stderr, "etcd-server")
	if err != nil {
		t.Fatal(err)
	}
	newest, err := hosts.Etcd(t.Context(), os.Stderr)
	if err != nil {
		t.Fatal(err)
	}
	return []string{debian + "/etcd", newest}
}

// TLS has the paths of the certificates with which an etcd and its clients authenticate each other.
type TLS struct{ CA, Cert, Key string }

// NewTLS makes certificates like those of kubeadm, for servers and clients on this machine.
func NewTLS(t testing.TB) *TLS {
	t.Helper()
	dir := t.TempDir()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "etcd"},
		IsCA:                  true,
		BasicConstraintsValid: true,
		NotBefore:             now.Add(-24 * time.Hour),
		NotAfter:              now.Add(24 * time.Hour),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	paths := &TLS{filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")}
	for path, block := range map[string]*pem.Block{paths.Cert: {Type: "CERTIFICATE", Bytes: der}, paths.Key: {Type: "EC PRIVATE KEY", Bytes: keyDER}} {
		if err := os.WriteFile(path, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return paths
}

func (c *TLS) client(t testing.TB) *http.Client {
	pair, err := tls.LoadX509KeyPair(c.Cert, c.Key)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AddCert(pair.Leaf)
	return &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{pair}}}}
}

// Server is a running etcd, the only member of its cluster.
type Server struct {
	URL  string
	http *http.Client
	t    testing.TB
	cmd  *exec.Cmd
	done chan struct{}
}

// Start runs etcd on a data directory until the test ends, or until Stop or Kill. Without certificates it
// serves plain HTTP.
func Start(t testing.TB, program, dir, name string, certs *TLS, flags ...string) *Server {
	t.Helper()
	clientURL := freeURL(t)
	peerURL := freeURL(t)
	httpClient := http.DefaultClient
	args := flags
	if certs != nil {
		httpClient = certs.client(t)
		clientURL = strings.Replace(clientURL, "http:", "https:", 1)
		args = append(args, "--cert-file", certs.Cert, "--key-file", certs.Key, "--trusted-ca-file", certs.CA, "--client-cert-auth")
	}
	log, err := os.OpenFile(dir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	s := &Server{URL: clientURL, http: httpClient, t: t, done: make(chan struct{})}
	s.cmd = exec.Command(program, append([]string{"--data-dir", dir, "--name", name, "--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
		"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL, "--initial-cluster", name + "=" + peerURL}, args...)...)
	s.cmd.Stdout = log
	s.cmd.Stderr = log
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = s.cmd.Wait() // it was killed, or its log tells why it ended
		close(s.done)
	}()
	t.Cleanup(s.Kill)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		if _, err := s.post(ctx, "/v3/kv/range", map[string]any{"key": []byte("x")}); err == nil {
			return s
		}
		select {
		case <-s.done:
			cancel()
		case <-ctx.Done():
			text, _ := os.ReadFile(dir + ".log")
			t.Fatalf("etcd did not start:\n%s", text[max(0, len(text)-4000):])
		case <-tick.C:
		}
	}
}

func freeURL(t testing.TB) string {
	t.Helper()
	return "http://" + ports.Loopback(t)
}

// Stop shuts etcd down with SIGTERM, and waits for its end.
func (s *Server) Stop() { s.end(syscall.SIGTERM) }

// Kill ends etcd at once.
func (s *Server) Kill() { s.end(syscall.SIGKILL) }

func (s *Server) end(sig syscall.Signal) {
	_ = s.cmd.Process.Signal(sig) // fails if it has ended
	<-s.done
}

func (s *Server) post(ctx context.Context, path string, request any) (map[string]any, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.URL+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := s.http.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", path, text)
	}
	var reply map[string]any
	err = json.Unmarshal(text, &reply)
	return reply, err
}

// Call sends a request to etcd's JSON gateway, and fails the test if etcd refuses it.
func (s *Server) Call(path string, request map[string]any) map[string]any {
	s.t.Helper()
	reply, err := s.post(s.t.Context(), path, request)
	if err != nil {
		s.t.Fatal(err)
	}
	return reply
}

// Refuses sends a request, and fails the test if etcd carries it out.
func (s *Server) Refuses(path string, request map[string]any) {
	s.t.Helper()
	if _, err := s.post(s.t.Context(), path, request); err == nil {
		s.t.Fatalf("etcd did not refuse %s %v", path, request)
	}
}

// Put writes a key; lease may be "".
func (s *Server) Put(key, value, lease string) {
	s.t.Helper()
	request := map[string]any{"key": []byte(key), "value": []byte(value)}
	if lease != "" {
		request["lease"] = lease
	}
	s.Call("/v3/kv/put", request)
}

// Delete deletes a key.
func (s *Server) Delete(key string) {
	s.t.Helper()
	s.Call("/v3/kv/deleterange", map[string]any{"key": []byte(key)})
}

// Grant returns a new lease.
func (s *Server) Grant(seconds int) string {
	s.t.Helper()
	return s.Call("/v3/lease/grant", map[string]any{"TTL": strconv.Itoa(seconds)})["ID"].(string)
}

// Revoke ends a lease, and deletes its keys in one revision.
func (s *Server) Revoke(lease string) {
	s.t.Helper()
	s.Call("/v3/lease/revoke", map[string]any{"ID": lease})
}

// Leases returns the leases that have not ended, in order.
func (s *Server) Leases() (ids []string) {
	s.t.Helper()
	list, _ := s.Call("/v3/lease/leases", map[string]any{})["leases"].([]any)
	for _, l := range list {
		ids = append(ids, l.(map[string]any)["ID"].(string))
	}
	slices.Sort(ids)
	return ids
}

// CPU returns the processor time that etcd has used.
func (s *Server) CPU() time.Duration {
	s.t.Helper()
	d, err := kinetest.CPU(s.cmd.Process.Pid)
	if err != nil {
		s.t.Fatal(err)
	}
	return d
}

// Revision returns the newest revision.
func (s *Server) Revision() int64 {
	s.t.Helper()
	r := s.Call("/v3/kv/range", map[string]any{"key": []byte("x")})
	n, err := strconv.ParseInt(r["header"].(map[string]any)["revision"].(string), 10, 64)
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

// Compact compacts up to a revision.
func (s *Server) Compact(revision int64) {
	s.t.Helper()
	s.Call("/v3/kv/compaction", map[string]any{"revision": strconv.FormatInt(revision, 10), "physical": true})
}

// Objects returns every key with its value, revisions and lease, as one line of JSON each, in the order of the keys.
func (s *Server) Objects() string {
	s.t.Helper()
	r := s.Call("/v3/kv/range", map[string]any{"key": []byte{0}, "range_end": []byte{0}})
	var b strings.Builder
	list, _ := r["kvs"].([]any)
	for _, kv := range list {
		line, err := json.Marshal(kv)
		if err != nil {
			s.t.Fatal(err)
		}
		b.Write(append(line, '\n'))
	}
	return b.String()
}
