package domains

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/events/audit"
)

// TLS implements [peer.DomainServer].
func (e *Manager) TLS(ctx context.Context, id string) (*tls.Config, error) {
	r, known := e.book().Find(id)
	if !known || e.cluster.Identity.Rank() < peer.Server {
		return nil, errors.New("another domain calls for a peering that this host does not serve")
	}
	own, err := e.certificate(ctx, id)
	if err != nil {
		return nil, err
	}
	c := tlsConfig(r, own)
	c.VerifyConnection = nil // Serve does that: a domain that accepts names its CA in its first message
	return c, nil
}

// Serve implements [peer.DomainServer].
func (e *Manager) Serve(ctx context.Context, c *tls.Conn, admit func() error) (err error) {
	x := e.newExchange(ctx, c)
	defer x.close()
	x.ownCA = e.cluster.Identity.IssuingKey()
	if x.last, err = peering.ReadMessage(c, peering.MaxFirst); err != nil {
		return err
	}
	if a := x.last.Accept; a != nil {
		if err := e.redeemInvitation(ctx, c, *a); err != nil {
			return x.hangUp(err)
		}
	}
	r, _ := e.book().Find(c.ConnectionState().ServerName)
	if err := x.verifyPeer(r); err != nil {
		return x.hangUp(err)
	}
	if err = x.swapLists(ctx); err == nil {
		err = admit()
	}
	if err == nil {
		err = x.run(ctx)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, errEnded) {
		return nil
	}
	return err
}

// redeemInvitation turns an invitation into a peering with the caller. The caller reads the error.
func (e *Manager) redeemInvitation(ctx context.Context, c *tls.Conn, a peering.Acceptance) error {
	state := c.ConnectionState()
	id := state.ServerName
	if peering.ID(a.Secret) != id {
		return errors.New("that is not the secret of the invitation")
	}
	if _, _, err := peer.VerifyPeering(state.PeerCertificates, id, a.CA); err != nil {
		return err
	}
	e.admitting.Lock()
	defer e.admitting.Unlock()
	if e.cluster.Arbiter.Await(ctx) != nil { // this host may be cut off, and have missed the invitation's end
		return errors.New("it cannot accept a domain now: `relevo status` there tells why")
	}
	e.fetchAllNews(ctx)
	r, _ := e.book().Find(id)
	if r.FirstCA.Equal(a.CA) && r.Ended == "" {
		return nil // the first answer was lost
	}
	if err := r.Open(e.cluster.Now(), e.cluster.Identity.IssuingCA()); err != nil {
		return fmt.Errorf("%w: `sudo relevo domain invite` there makes a new one", err)
	}
	r.Name, r.FirstCA, r.CA = cmp.Or(r.Name, a.Domain), a.CA, a.CA
	if err := cmp.Or(e.book().AdmitsCA(r.CA, e.domain), e.book().Admits(r.Name, e.domain)); errors.Is(err, peering.ErrNameTaken) {
		return fmt.Errorf("%w: ask for an invitation by `sudo relevo domain invite --as NAME`", err)
	} else if err != nil {
		return err
	}
	e.audit.Note(audit.Record{By: "the invitation " + id[:shortID], From: c.RemoteAddr().String(), Action: string(api.VerbDomainAccept), Target: r.Name, Outcome: api.Carried})
	if e.commit(ctx, r) != nil {
		return errors.New("it cannot store the peering: `relevo status` there tells why")
	}
	return nil
}
