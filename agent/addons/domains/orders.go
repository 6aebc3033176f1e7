package domains

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/api"
)

// How long an invitation is good.
const (
	defaultTTL = 24 * time.Hour
	maxTTL     = 30 * 24 * time.Hour
)

// shortID is how many characters of an ID people see.
const shortID = 8

func (e *Manager) handleOrder(ctx context.Context, o api.Order, d api.Done) (_ api.Done, err error) {
	e.fetchAllNews(ctx)
	spec := *cmp.Or(o.Domain, &api.DomainSpec{})
	name := strings.TrimSuffix(strings.ToLower(strings.TrimSpace(o.To)), ".internal")
	d.Term = e.cluster.Term.Load()
	switch o.Verb {
	case api.VerbDomainInvite:
		d.Token, d.Text, err = e.invite(ctx, name, spec)
	case api.VerbDomainAccept:
		d.Text, d.Unchanged, err = e.accept(ctx, name, spec.Line)
	default:
		d.Text, d.Unchanged, err = e.revoke(ctx, name)
	}
	if errors.Is(err, peering.ErrNameTaken) {
		err = fmt.Errorf("%w: choose another with --as NAME; `relevo domain` lists those in use, and \"any\" is reserved", err)
	}
	return d, err
}

func (e *Manager) invite(ctx context.Context, name string, spec api.DomainSpec) (line, text string, err error) {
	seconds := cmp.Or(spec.TTL, defaultTTL.Seconds())
	if seconds < time.Minute.Seconds() || seconds > maxTTL.Seconds() {
		return "", "", errors.New("an invitation lasts from a minute to 30 days: change --ttl, or leave it out for a day")
	}
	if name != "" {
		if err := e.book().Admits(name, e.domain); err != nil {
			return "", "", err
		}
	}
	i := peering.Invitation{Secret: make([]byte, peering.SecretSize), CA: e.cluster.Identity.IssuingKey(), Domain: e.domain}
	rand.Read(i.Secret)
	if i.Addrs, err = e.invitationAddrs(spec.At); err != nil {
		return "", "", err
	}
	until := e.cluster.Now().Add(time.Duration(seconds) * time.Second)
	r := peering.Record{ID: peering.ID(i.Secret), Number: e.book().Next(), Name: name, Expires: until.Unix(), OwnCA: e.cluster.Identity.IssuingCA()}
	if _, err := e.certificate(ctx, r.ID); err != nil { // or the other domain would find that out
		return "", "", fmt.Errorf("invite a domain: %w", err)
	}
	return i.Line(), fmt.Sprintf("The invitation %.*s is good for one domain until %s. That domain must reach %s.",
		shortID, r.ID, until.UTC().Format("2006-01-02 15:04 UTC"), strings.Join(i.Addrs, " or ")), e.commit(ctx, r)
}

// invitationAddrs checks the addresses that a person gave. Without any it takes a few of the members', which keeps
// the line short.
func (e *Manager) invitationAddrs(given []string) (out []string, err error) {
	if len(given) > peering.MaxAddrs {
		return nil, fmt.Errorf("--at has %d addresses: give %d at most", len(given), peering.MaxAddrs)
	}
	if len(given) == 0 {
		given = e.cluster.PeerAddrs()
		given = given[:min(len(given), 3)]
	}
	for _, text := range given {
		addr, err := peering.Address(strings.TrimSpace(text), e.cluster.Config.Peer.Port)
		if err != nil {
			return nil, fmt.Errorf("--at: %w", err)
		}
		out = append(out, addr)
	}
	return out, nil
}

func (e *Manager) accept(ctx context.Context, name, line string) (text string, unchanged bool, err error) {
	i, err := peering.ParseInvitation(line)
	if err != nil {
		return "", false, err
	}
	r := peering.Record{ID: peering.ID(i.Secret), Number: e.book().Next(), Name: cmp.Or(name, i.Domain), FirstCA: i.CA, CA: i.CA, Invited: i.Addrs}
	switch was, known := e.book().Find(r.ID); {
	case was.OwnCA != "" || i.CA.Equal(e.cluster.Identity.IssuingKey()):
		return "", false, errors.New("this domain has made the invitation itself: accept it on a host of the other one")
	case was.Ended != "":
		return "", false, fmt.Errorf("the peering of this invitation has ended (%s): `sudo relevo domain invite` in %s makes a new one", was.Ended, i.Domain)
	case known && was.Name != r.Name:
		return "", false, fmt.Errorf("this invitation was accepted with the name %s: revoke that domain first, and use a new invitation", was.Name)
	case known:
		return fmt.Sprintf("%s and %s know each other already", e.domain, was.Name), true, nil
	}
	if err := cmp.Or(e.book().AdmitsCA(r.CA, e.domain), e.book().Admits(r.Name, e.domain)); err != nil {
		return "", false, err
	}
	x, err := e.connect(ctx, r, &peering.Acceptance{Secret: i.Secret, Domain: e.domain})
	var refused hangUpError
	switch {
	case errors.As(err, &refused) || errors.Is(err, errNoSigner):
		return "", false, fmt.Errorf("accept the invitation of %s: %w", i.Domain, err)
	case err != nil:
		return "", false, fmt.Errorf("accept the invitation of %s: %w; if %[1]s is behind NAT, invite it from here instead, or forward a port there and name it with `sudo relevo domain invite --at HOST:PORT`", i.Domain, err)
	}
	x.close()
	return fmt.Sprintf("%s and %s know each other: in a few seconds `relevo services` lists what %[2]s publishes", e.domain, r.Name), false, e.commit(ctx, r)
}

// revoke ends the peerings and invitations with a name or an ID. It needs no quorum.
func (e *Manager) revoke(ctx context.Context, name string) (text string, unchanged bool, err error) {
	ended := false
	for _, r := range e.book() {
		if name == "" || (r.Name != name && r.ID[:shortID] != name) {
			continue
		}
		if r.Ended != "" {
			ended = true
			continue
		}
		if r.Accepted() {
			text = fmt.Sprintf("the peering with %s has ended: neither domain lists the other's services any more", r.Name)
			if _, up := e.liveServices(r.ID); !up {
				text += "; it is silent now, and may have to revoke the peering on its side"
			}
		}
		text = cmp.Or(text, "the invitation is revoked")
		r.Ended = peering.RevokedHere
		err = errors.Join(err, e.commit(ctx, r))
	}
	if text == "" && ended {
		return "the peering or invitation " + name + " has ended already", true, nil
	}
	if text == "" {
		return "", false, fmt.Errorf("there is no peering or invitation %.70q to revoke: `relevo domain` lists them", name)
	}
	return text, false, err
}
