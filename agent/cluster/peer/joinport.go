package peer

import (
	"context"
	"crypto/tls"
	"fmt"
	"time"
)

// Limits of hosts that want to join or ask why they are refused. They have shares of their own, so
// that they never take a member's place.
const (
	maxJoining      = 8 // exchanges at a time
	maxJoiningPerIP = 2
)

// joinTLS returns the configuration towards a host that has no certificate yet.
func (i *Identity) joinTLS() *tls.Config {
	own := i.own.Load()
	cert := own.chain
	if cert.Certificate = [][]byte{own.chain.Leaf.Raw}; own.issuer.Raw != nil {
		cert.Certificate = append(cert.Certificate, own.issuer.Raw)
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{cert}, ClientAuth: tls.NoClientCert,
		NextProtos: []string{ProtoJoin}, SessionTicketsDisabled: true,
	}
}

// acceptTLS returns the configuration of the accepting side. A host that asks only to join needs no
// certificate; one that asks only why it is refused needs none that is accepted otherwise.
func (p *Port) acceptTLS() *tls.Config {
	c := p.cfg.Identity.serverTLS(ProtoHTTP, ProtoRaft, ProtoClient)
	c.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		switch {
		case p.cfg.Join != nil && offersOnly(h, ProtoJoin):
			return p.cfg.Identity.joinTLS(), nil
		case p.cfg.Why != nil && offersOnly(h, ProtoWhy):
			return p.cfg.Identity.whyTLS(), nil
		case p.cfg.Domains != nil && offersOnly(h, ProtoDomain):
			return p.cfg.Domains.TLS(h.Context(), h.ServerName)
		}
		return nil, nil
	}
	return c
}

// serveJoin does one exchange with a host that wants to join. The caller gives the place at back.
func (p *Port) serveJoin(ctx context.Context, c *tls.Conn, at *slot) error {
	if err := at.promoteJoiner(); err != nil {
		c.SetDeadline(time.Now().Add(time.Second))
		// Read the request and drop it: closing a connection with unread data resets it, and the
		// answer would be lost.
		readFrame(c, maxJoinRequest, &JoinRequest{})
		writeFrame(c, &JoinReply{Code: JoinBusy, Error: "too many hosts ask to join: try again in a minute"})
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	// A slow host has as long as a handshake may take.
	c.SetDeadline(time.Now().Add(handshakeTimeout))
	var r JoinRequest
	if err := readFrame(c, maxJoinRequest, &r); err != nil {
		return fmt.Errorf("a request to join: %w", err)
	}
	s := c.ConnectionState()
	exporter, err := s.ExportKeyingMaterial(exporterLabel, nil, 32)
	if err != nil {
		return err
	}
	r.exporter, r.from = exporter, c.RemoteAddr()
	a := JoinReply{Code: joinBadRequest}
	if err = r.check(); err != nil {
		a.Error = "the request to join is not understood: " + err.Error()
	} else {
		a = p.cfg.Join(ctx, &r)
		a.Candidacy = a.Candidacy.offered()
	}
	c.SetDeadline(time.Now().Add(handshakeTimeout))
	if err := writeFrame(c, &a); err != nil {
		return fmt.Errorf("answer %s, which asked to join: %w", r.Node, err)
	}
	c.CloseWrite()
	if a.Error != "" {
		return fmt.Errorf("%s asked to join with the token %s: %s", r.Node, oneLine([]byte(r.Token), groupSize), a.Error)
	}
	return nil
}

// promoteJoiner turns the place of an unknown peer into that of a host that joins or asks why.
func (p *slot) promoteJoiner() error {
	a := p.a
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.joiners >= maxJoining || a.joining[p.ip] >= maxJoiningPerIP {
		return fmt.Errorf("%d hosts ask to join already, %d of them from %s", a.joiners, a.joining[p.ip], p.ip)
	}
	p.releaseLocked()
	p.released, p.joiner = false, true
	a.joiners++
	a.joining[p.ip]++
	return nil
}
