package web

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi"
)

// Announce tells the LAN of the page until ctx ends. It begins when this board belongs to a cluster.
func (s *Server) Announce(ctx context.Context, port int) error {
	st, err := s.identity.current(ctx)
	retry := wait.Backoff{First: askAfter, Longest: time.Minute}
	for err != nil {
		if !wait.ForOr(ctx, retry.Next(), s.identity.changed) {
			return nil
		}
		st, err = s.identity.current(ctx)
	}
	lan := avahi.New(avahi.Config{Backend: st.Page.MDNS, Host: avahi.Cut(st.Page.Node, 48) + "-web", Log: s.cfg.Log})
	ended := make(chan error, 1)
	go func() { ended <- lan.Run(ctx) }()
	for {
		name := "relevo on " + s.identity.state.Load().Page.Cluster
		lan.Publish(map[string]avahi.Service{"page": {Name: name, Type: "_http._tcp", Port: port, TXT: []string{"path=/"}}})
		select {
		case err := <-ended:
			return err
		case <-s.identity.changed:
		}
	}
}
