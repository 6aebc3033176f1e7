package server

import (
	"context"
	"net"
	"net/http"

	"relevo.dev/relevo/agent/api"
)

// remoteConn is a connection whose client showed the certificate of an access.
type remoteConn interface {
	Access() (name, serial string)
}

type remoteKey struct{}

type remoteAccess struct{ name, serial, from string }

func withRemote(ctx context.Context, c net.Conn) context.Context {
	r, ok := unwrap(c).(remoteConn)
	if !ok {
		return ctx
	}
	name, serial := r.Access()
	from, _, err := net.SplitHostPort(c.RemoteAddr().String())
	if err != nil {
		from = c.RemoteAddr().String()
	}
	return context.WithValue(ctx, remoteKey{}, remoteAccess{name, serial, from})
}

// remoteCaller identifies a client of the peer port. It looks up the access for each request,
// so that a revoked access ends at once, also on open connections.
func (s *Server) remoteCaller(r *http.Request) api.Who {
	c, ok := r.Context().Value(remoteKey{}).(remoteAccess)
	if !ok || s.cfg.Grants == nil {
		return api.Who{Name: "an unknown client", Role: api.NoAccess, Remote: true}
	}
	w := api.Who{Name: c.name, From: c.from, Role: api.NoAccess, Remote: true}
	g, err := s.cfg.Grants.Granted(c.name, c.serial)
	if err != nil {
		w.Invalid = err
		return w
	}
	w.Role, w.Nodes, w.Actions = g.Role, g.Nodes, g.Actions
	return w
}
