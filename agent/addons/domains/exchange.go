package domains

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi"
)

const (
	// turnPause is how long each side waits before its turn. So neither can make the other sign more often.
	turnPause = 2 * time.Second
	// turnTimeout leaves the other side time for its pause, and for a voter that does not answer.
	turnTimeout      = 10 * time.Second
	handshakeTimeout = 5 * time.Second
	maxReason        = 300 // bytes
)

var (
	errEnded     = errors.New("the peering has ended")
	errCAChanged = errors.New("a CA was changed, so the connection begins anew")
)

type hangUpError string

func (h hangUpError) Error() string { return "the other domain says: " + string(h) }

// tlsConfig returns the configuration for the connections of a peering.
func tlsConfig(r peering.Record, own credential) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{peer.ProtoDomain}, ServerName: r.ID, SessionTicketsDisabled: true,
		Certificates: []tls.Certificate{own.tls}, ClientAuth: tls.RequireAnyClientCert,
		InsecureSkipVerify: true, // the usual check needs host names and a right clock; this one replaces it
		VerifyConnection: func(s tls.ConnectionState) error {
			_, _, err := peer.VerifyPeering(s.PeerCertificates, r.ID, r.CA)
			return err
		},
	}
}

// exchange is this agent's side of a connection with another domain. One goroutine uses it.
type exchange struct {
	manager  *Manager
	conn     *tls.Conn
	close    func()
	isCaller bool              // this side has called
	began    time.Duration     // on this host's clock
	ownCA    ed25519.PublicKey // that issued this side's certificate
	name     string            // of the other domain

	receiver peering.Receiver
	last     peering.Message // from the other side
	theirs   serviceList     // as they last came on this connection
	sent     uint64
}

// newExchange takes over a connection, which also closes when ctx ends.
func (e *Manager) newExchange(ctx context.Context, c *tls.Conn) *exchange {
	c.SetDeadline(time.Now().Add(handshakeTimeout))
	stop := context.AfterFunc(ctx, func() { c.NetConn().Close() })
	return &exchange{manager: e, conn: c, began: e.cluster.Clock(), close: func() { stop(); c.NetConn().Close() }}
}

// verifyPeer checks the other side's certificate. If that is by a newer CA, the former one counts no more.
func (x *exchange) verifyPeer(r peering.Record) error {
	if err := x.conn.Handshake(); err != nil {
		return err
	}
	s := x.conn.ConnectionState()
	ca, changes, err := peer.VerifyPeering(s.PeerCertificates, r.ID, r.CA)
	if err != nil {
		return err
	}
	if _, known := x.manager.book().Find(r.ID); known && changes > 0 && r.Ended == "" {
		r.CA, r.CAChanges = ca, r.CAChanges+changes
		x.manager.mergeRecords(r)
	}
	x.name, x.receiver = r.Name, peering.Receiver{Peering: r.ID, CA: ca}
	x.receiver.Connection, err = s.ExportKeyingMaterial("EXPORTER-relevo-domain", nil, 32)
	return err
}

// run takes turns until that fails, or until a member that comes before this one calls the same domain.
func (x *exchange) run(ctx context.Context) error {
	for {
		if err := x.swapLists(ctx); err != nil {
			return err
		}
		if x.isCaller && x.manager.peers.get(x.receiver.Peering).yieldUntil > x.manager.cluster.Clock() || !wait.For(ctx, turnPause) {
			return nil
		}
	}
}

func (x *exchange) swapLists(ctx context.Context) error {
	r, _ := x.manager.book().Find(x.receiver.Peering)
	if r.Ended == "" && !r.CA.Equal(x.receiver.CA) {
		return x.hangUp(errCAChanged)
	}
	x.sent++
	req := signRequest{r.ID, x.receiver.Connection, x.sent, x.last.Clock, avahi.Printable(x.last.Have, maxReason), x.receiver.Sequence > 0 && r.Ended == ""}
	reply, err := askSigner(ctx, x.manager, PathSign, req, x.manager.handleSign)
	if err != nil {
		return err
	}
	if !reply.CA.Equal(x.ownCA) {
		return x.hangUp(errCAChanged)
	}
	if err := x.write(peering.Message{Signed: reply.Signed}); err != nil {
		return err
	}
	if r.Ended != "" {
		return errEnded
	}
	return x.receive()
}

func (x *exchange) write(m peering.Message) error {
	m.Clock, m.Have = x.manager.cluster.Clock()-x.began, x.theirs.digest
	x.conn.SetDeadline(time.Now().Add(turnTimeout))
	return m.Write(x.conn)
}

// hangUp tells the other side why, if it still listens, and returns that.
func (x *exchange) hangUp(why error) error {
	_ = x.write(peering.Message{Error: why.Error()})
	return why
}

// receive waits for a list. If that is refused, both domains learn why.
func (x *exchange) receive() (err error) {
	if x.last, err = peering.ReadMessage(x.conn, peering.MaxMessage); err == nil {
		err = x.applyMessage(x.last)
	}
	var refusal *peering.Refusal
	if !errors.As(err, &refusal) {
		return err
	}
	if x.manager.peers.countRefusal(x.receiver.Peering, refusal, x.manager.cluster.Clock()) {
		x.manager.log.Warn("a list of another domain was refused", "domain", x.name, "from", x.conn.RemoteAddr().String(), "err", err)
	}
	return x.hangUp(err)
}

func (x *exchange) applyMessage(m peering.Message) error {
	if m.Error != "" {
		return hangUpError(avahi.Printable(m.Error, maxReason))
	}
	e := x.manager
	l, err := x.receiver.Receive(m.Signed, e.cluster.Clock()-x.began)
	if err == nil && m.Services != nil {
		x.theirs, err = decodeServiceList(m.Services)
	}
	r, known := e.book().Find(x.receiver.Peering)
	switch {
	case err != nil || !known || r.Ended != "": // a peering that is being accepted is not known yet
		return err
	case !r.CA.Equal(x.receiver.CA):
		return errCAChanged
	case l.Revoked:
		r.Ended = peering.RevokedThere
		e.mergeRecords(r)
		e.audit.Note(audit.Record{By: "the domain " + r.Name, From: x.conn.RemoteAddr().String(), Action: string(api.VerbDomainRevoke), Target: r.Name, Outcome: api.Carried})
		return errEnded
	case l.Services == "" || l.Services != x.theirs.digest:
		return nil // it only proves who is there
	}
	if !slices.Equal(l.Addrs, r.Addrs) && e.peers.mayMove(r.ID, e.cluster.Clock()) {
		r.Addrs, r.AddrChanges = l.Addrs, r.AddrChanges+1
		e.mergeRecords(r)
	}
	e.peers.update(r.ID, func(k *peerState) {
		k.directUntil = x.began + l.End
		if x.isCaller {
			k.callsUntil = e.cluster.Clock() + 3*turnPause
		}
	})
	e.applyList(r.ID, x.theirs, x.began+l.End)
	e.cluster.SetTag(cluster.TagDomains, e.gossipTag())
	return nil
}
