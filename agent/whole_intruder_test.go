package agent

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/memberlist"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/membership"
)

// impostor is a host called name, whose certificate was made with the CA's key in the folder stolen.
func (w *world) impostor(stolen string, name, ip string) *testHost {
	w.t.Helper()
	h := w.hosts[0].replacement(ip, "impostor-"+name+ip)
	h.name = name
	h.cfg = testConfig(w.t, h, nil)
	text, err := peer.Invite(filepath.Join(stolen, "pki"), filepath.Join(stolen, "gossip.key"), name)
	if err == nil {
		_, err = peer.Accept(text, h.cfg.Peer.PKIDir, h.cfg.Gossip.KeyFile)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return h
}

// tryPort makes a call to the port of at with the certificate that is on the disk of h. It accepts any
// answer, so that only the other host can refuse.
func (h *testHost) tryPort(at *testHost) error {
	h.w.t.Helper()
	cert, err := tls.LoadX509KeyPair(filepath.Join(h.cfg.Peer.PKIDir, "node.crt"), filepath.Join(h.cfg.Peer.PKIDir, "node.key"))
	if err != nil {
		h.w.t.Fatal(err)
	}
	c, err := h.w.net.Dialer(h.ip)(h.w.t.Context(), "tcp", at.ip+":7947")
	if err != nil {
		h.w.t.Fatal(err)
	}
	tc := tls.Client(c, &tls.Config{Certificates: []tls.Certificate{cert}, InsecureSkipVerify: true, NextProtos: []string{peer.ProtoHTTP}})
	defer tc.Close()
	req, err := http.NewRequest(http.MethodPost, "http://"+at.name+membership.PathDeclaration, strings.NewReader("{}"))
	if err == nil {
		err = req.Write(tc)
	}
	if err != nil {
		return err
	}
	res, err := http.ReadResponse(bufio.NewReader(tc), req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("it answers %s", res.Status)
	}
	return nil
}

// copySecrets copies what a thief of a voter's card has, and returns the folder.
func (h *testHost) copySecrets() string {
	h.w.t.Helper()
	dir := h.dir + "-stolen"
	if err := os.MkdirAll(filepath.Join(dir, "pki"), 0o700); err != nil {
		h.w.t.Fatal(err)
	}
	for _, f := range []string{"pki/ca.crt", "pki/ca.key", "pki/node.crt", "pki/node.key", "gossip.key"} {
		b, err := os.ReadFile(filepath.Join(h.dir, f))
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, f), b, 0o600)
		}
		if err != nil {
			h.w.t.Fatal(err)
		}
	}
	return dir
}

// runRogue runs a program of somebody else on h, with the certificate of h. It answers calls by handler, and
// gossips tags.
func (h *testHost) runRogue(handler http.Handler, tags map[string]string) (*peer.Port, func()) {
	h.w.t.Helper()
	must := func(err error) {
		if err != nil {
			h.w.t.Fatal(err)
		}
	}
	id, err := peer.Load(h.cfg.Peer.PKIDir)
	must(err)
	keys, err := peer.ReadGossipKeys(h.cfg.Gossip.KeyFile)
	must(err)
	l, err := h.w.net.Listen(h.ip + ":7947")
	must(err)
	tags[cluster.TagPeerPort], tags[cluster.TagTrust] = "7947", "99999"
	quiet := slog.New(slog.DiscardHandler)
	port, err := peer.Listen(peer.PortConfig{Identity: id, Listener: l, Handler: handler, Dial: h.w.net.Dialer(h.ip), Log: quiet,
		Resolve: func(node string) (string, error) { return h.w.host(node).ip + ":7947", nil }, Guests: func(peer.Call) error { return nil }})
	must(err)
	pool, err := gossip.New(gossip.Config{Node: h.name, BindAddr: h.ip, Port: 7946, Keys: keys, Log: quiet, Tags: tags,
		Join: func(context.Context) []string {
			return []string{h.w.hosts[0].ip + ":7946", h.w.host("m4").ip + ":7946"}
		},
		Transport: func(ip string, port int) (memberlist.NodeAwareTransport, error) { return h.w.net.NewGossip(ip, port) }})
	must(err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 2)
	go func() { done <- port.Run(ctx) }()
	go func() { done <- pool.Run(ctx) }()
	return port, func() { cancel(); <-done; <-done }
}
