package testcluster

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

// Impostor is a host called name, whose certificate was made with the CA's key in the directory stolen.
func (w *World) Impostor(stolen string, name, ip string) *Host {
	w.T.Helper()
	h := w.Hosts[0].Replacement(ip, "impostor-"+name+ip)
	h.Name = name
	h.Config = NewConfig(w.T, h, nil)
	text, err := peer.Invite(filepath.Join(stolen, "pki"), filepath.Join(stolen, "gossip.key"), name, peer.Server)
	if err == nil {
		_, err = peer.Accept(text, h.Config.Peer.PKIDir, h.Config.Gossip.KeyFile)
	}
	if err != nil {
		w.T.Fatal(err)
	}
	return h
}

// TryPort makes a call to the port of at with the certificate that is on the disk of h. It accepts any
// answer, so that only the other host can refuse.
func (h *Host) TryPort(at *Host) error {
	h.World.T.Helper()
	cert, err := tls.LoadX509KeyPair(filepath.Join(h.Config.Peer.PKIDir, "node.crt"), filepath.Join(h.Config.Peer.PKIDir, "node.key"))
	if err != nil {
		h.World.T.Fatal(err)
	}
	c, err := h.World.Net.Dialer(h.IP)(h.World.T.Context(), "tcp", at.IP+":7947")
	if err != nil {
		h.World.T.Fatal(err)
	}
	tc := tls.Client(c, &tls.Config{Certificates: []tls.Certificate{cert}, InsecureSkipVerify: true, NextProtos: []string{peer.ProtoHTTP}})
	defer tc.Close()
	req, err := http.NewRequest(http.MethodPost, "http://"+at.Name+membership.PathDeclaration, strings.NewReader("{}"))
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

// CopySecrets copies what a thief of a voter's card has, and returns the directory.
func (h *Host) CopySecrets() string {
	h.World.T.Helper()
	dir := h.Dir + "-stolen"
	if err := os.MkdirAll(filepath.Join(dir, "pki"), 0o700); err != nil {
		h.World.T.Fatal(err)
	}
	for _, f := range []string{"pki/ca.crt", "pki/ca.key", "pki/node.crt", "pki/node.key", "gossip.key"} {
		b, err := os.ReadFile(filepath.Join(h.Dir, f))
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, f), b, 0o600)
		}
		if err != nil {
			h.World.T.Fatal(err)
		}
	}
	return dir
}

// RunRogue runs a program of somebody else on h, with the certificate of h. It answers calls by handler, and
// gossips tags.
func (h *Host) RunRogue(handler http.Handler, tags map[string]string) (*peer.Port, func()) {
	h.World.T.Helper()
	must := func(err error) {
		if err != nil {
			h.World.T.Fatal(err)
		}
	}
	id, err := peer.Load(h.Config.Peer.PKIDir)
	must(err)
	keys, err := peer.ReadGossipKeys(h.Config.Gossip.KeyFile)
	must(err)
	l, err := h.World.Net.Listen(h.IP + ":7947")
	must(err)
	tags[cluster.TagPeerPort], tags[cluster.TagTrust] = "7947", "99999"
	quiet := slog.New(slog.DiscardHandler)
	port, err := peer.Listen(peer.PortConfig{Identity: id, Listener: l, Handler: handler, Dial: h.World.Net.Dialer(h.IP), Log: quiet,
		Resolve: func(node string) (string, error) { return h.World.Host(node).IP + ":7947", nil }, Authorize: func(peer.Call) error { return nil }})
	must(err)
	pool, err := gossip.New(gossip.Config{Node: h.Name, BindAddr: h.IP, Port: 7946, Keys: keys, Log: quiet, Tags: tags,
		Join: func(context.Context) []string {
			return []string{h.World.Hosts[0].IP + ":7946", h.World.Host("m4").IP + ":7946"}
		},
		Transport: func(ip string, port int) (memberlist.NodeAwareTransport, error) {
			return h.World.Net.NewGossip(ip, port)
		}})
	must(err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 2)
	go func() { done <- port.Run(ctx) }()
	go func() { done <- pool.Run(ctx) }()
	return port, func() { cancel(); <-done; <-done }
}
