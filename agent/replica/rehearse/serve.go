package rehearse

import (
	"context"
	"errors"
	"io"
	"net"
	"net/url"
	"path/filepath"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// The sandbox has no network to the outside, so a user reaches its API through a Unix socket in the scratch
// directory. The first connection to that socket is the lifeline, which carries no data. The sandbox ends when the
// lifeline is closed, and so also if the process outside is killed.

// Served describes a control plane that keeps running in its sandbox, see Config.Serve.
type Served struct {
	API API    // with the files in the scratch directory
	Dir string // that directory
}

func socketPath(dir string) string { return filepath.Join(dir, "api.sock") }

// Relay passes the connections of l to the API, until ctx ends. It closes l.
func (s Served) Relay(ctx context.Context, l net.Listener) { relay(ctx, l, "unix", socketPath(s.Dir)) }

// serveOutside runs the sandbox, and calls Config.Serve as soon as the sandbox's API socket accepts a connection. That
// first connection (the lifeline) stays open while Serve runs, and closing it ends the sandbox. serveOutside returns
// when the sandbox has ended.
func (r *run) serveOutside(ctx context.Context, spec string, api API) error {
	sandboxCtx, cancel := context.WithCancel(ctx)
	var sandboxErr error
	var wg sync.WaitGroup
	wg.Go(func() { defer cancel(); sandboxErr = r.Sandbox(ctx, spec) })
	var err error
	for wait.For(sandboxCtx, 100*time.Millisecond) {
		if lifeline, dialErr := net.Dial("unix", socketPath(r.Dir)); dialErr == nil {
			err = errors.Join(r.Serve(sandboxCtx, Served{api, r.Dir}), lifeline.Close())
			break
		}
	}
	wg.Wait()
	return errors.Join(err, sandboxErr)
}

// serveInside runs in the sandbox, and makes its API reachable from outside through a Unix socket. The first connection
// (the lifeline) carries no data: when the process outside closes it or dies, serveInside returns. All later
// connections are relayed to the API.
func serveInside(ctx context.Context, spec Spec) error {
	apiURL, err := url.Parse(spec.API.URL)
	if err != nil {
		return err
	}
	listener, err := net.Listen("unix", socketPath(filepath.Dir(spec.Result)))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { listener.Close() })
	lifeline, err := listener.Accept()
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	wg.Go(func() { defer cancel(); _, _ = io.Copy(io.Discard, lifeline) })
	port := apiURL.Port()
	if port == "" {
		port = apiURL.Scheme // net.Dial takes "https" as a port's name
	}
	relay(ctx, listener, "tcp", net.JoinHostPort(apiURL.Hostname(), port))
	lifeline.Close()
	wg.Wait()
	return nil
}

// relay accepts connections and copies data between each of them and a new connection to address. When ctx ends, it
// closes the listener and all connections.
func relay(ctx context.Context, listener net.Listener, network, address string) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { listener.Close() })
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial(network, address)
		if err != nil {
			client.Close()
			continue
		}
		connCtx, closeBoth := context.WithCancel(ctx)
		context.AfterFunc(connCtx, func() { client.Close(); server.Close() })
		wg.Go(func() { defer closeBoth(); _, _ = io.Copy(server, client) })
		wg.Go(func() { defer closeBoth(); _, _ = io.Copy(client, server) })
	}
}
