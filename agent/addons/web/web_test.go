package web

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
)

// founder signs with a real CA. The sessions are tested with whole agents, in package agent.
type founder struct {
	Agent
	dir           string
	ca            *peer.Authority
	host          string
	away          error
	asked, signed int
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newFounder(t testing.TB) *founder {
	f := &founder{dir: filepath.Join(t.TempDir(), "pki"), host: "127.0.0.1"}
	_, err := peer.Init(f.dir, filepath.Join(f.dir, "gossip"), "home", "n1")
	must(t, err)
	f.ca, err = peer.LoadAuthority(f.dir)
	must(t, err)
	return f
}

func (f *founder) Page(context.Context) (api.Page, error) {
	f.asked++
	return api.Page{Cluster: "home", CA: f.ca.Certificate().Raw, Hosts: []string{f.host}, Addresses: []string{"127.0.0.1:7947"}}, f.away
}

func (f *founder) PageCertificate(_ context.Context, k api.PageKey) (api.PageCertificate, error) {
	f.signed++
	chain, err := f.ca.CertifyPage(k.PublicKey, []string{f.host})
	return api.PageCertificate{Chain: chain, Hosts: []string{f.host}, CA: f.ca.Certificate().Raw}, err
}

func TestCertificateFollowsTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFounder(t)
		cfg := Config{Agent: f, StateDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
		i, file := loadIdentity(cfg), filepath.Join(cfg.StateDir, stateFile)
		var last os.FileInfo
		for _, step := range []struct {
			what   string
			do     func()
			signed int
		}{
			{"the first start", func() {}, 1},
			{"nothing", func() {}, 0},
			{"a restart without the agent", func() { i, f.away = loadIdentity(cfg), errors.New("away") }, 0},
			{"a new address", func() { f.away, f.host = nil, "10.0.0.2" }, 1},
			{"a new CA", func() { f.ca = newFounder(t).ca }, 1},
			{"most of a year", func() { time.Sleep(340 * 24 * time.Hour) }, 1},
			{"a damaged file", func() { os.WriteFile(file, []byte(`{"version":1}`), 0); i = loadIdentity(cfg) }, 1},
		} {
			f.asked, f.signed = 0, 0
			step.do()
			time.Sleep(time.Minute)
			for range 3 {
				st, err := i.current(t.Context())
				must(t, err)
				must(t, st.tls.Leaf.VerifyHostname(f.host))
			}
			now, err := os.Stat(file)
			must(t, err)
			if written := !os.SameFile(last, now); f.asked != 1 || f.signed != step.signed || written != (f.signed > 0) || now.Mode() != 0o600 {
				t.Errorf("after %s: asked %d times, signed %d, written %v, mode %v", step.what, f.asked, f.signed, written, now.Mode())
			}
			last = now
		}
	})
}

func TestPorts(t *testing.T) {
	s := New(Config{Agent: newFounder(t), StateDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	secure, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	plain, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	ended := make(chan error)
	go func() { ended <- s.Serve(t.Context(), secure, plain) }()
	t.Cleanup(func() { must(t, <-ended) })
	roots := x509.NewCertPool()
	get := func(url string) (*http.Response, []byte) {
		resp, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}).Get(url)
		must(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		must(t, err)
		return resp, body
	}
	_, ca := get("http://" + plain.Addr().String() + "/ca.crt")
	roots.AppendCertsFromPEM(ca)
	resp, page := get("http://" + secure.Addr().String() + "/api/status")
	if resp.TLS == nil || !strings.Contains(string(page), "<title>") || resp.Header.Get("Content-Security-Policy") != policy {
		t.Errorf("HTTP does not lead to the page on HTTPS: %+v", resp)
	}
}

type connFrom struct {
	net.Conn
	ip     byte
	closed bool
}

func (c *connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IP{192, 0, 2, c.ip}} }
func (c *connFrom) Close() error         { c.closed = true; return nil }

func TestConnectionLimits(t *testing.T) {
	all := &conns{open: map[net.Conn]netip.Addr{}}
	admitted := func(ip byte) (n int) {
		for range 200 {
			c := &connFrom{ip: ip}
			if all.count(c, http.StateNew); !c.closed {
				n++
			}
		}
		return n
	}
	total := 0
	for ip := range byte(20) {
		total += admitted(ip)
	}
	for c := range all.open {
		all.count(c, http.StateClosed)
	}
	if one := admitted(1); total != maxConns || one != maxConnsPerIP {
		t.Errorf("%d connections in all, %d of one device", total, one)
	}
}

func FuzzCredentials(f *testing.F) {
	issue := func(by *founder) credentials {
		pub, key, _ := ed25519.GenerateKey(nil)
		cert, _, err := peer.IssueAccess(by.dir, "tablet", pub, time.Now().Add(time.Hour), nil)
		must(f, err)
		return split(key, cert.Raw)
	}
	home := newFounder(f)
	p, _ := home.Page(f.Context())
	good, foreign := issue(home), issue(newFounder(f))
	want, err := good.access(p)
	must(f, err)
	for _, c := range []credentials{good, foreign, {good.cookie, ""}, {"", good.half}, {good.cookie, foreign.half}, {good.cookie[:60], good.half}} {
		f.Add(c.cookie, c.half)
	}
	f.Fuzz(func(t *testing.T, cookie, half string) {
		if got, err := (credentials{cookie, half}).access(p); err == nil && string(got.Key) != string(want.Key) {
			t.Errorf("%q with %q is a session", cookie, half)
		}
	})
}
