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

// The sandbox has no network to the outside. So a person reaches its API through a socket in the scratch directory. The
// first connection to it carries nothing: the sandbox ends with it, also if the process outside is killed.

// Served describes a control plane that goes on in its sandbox.
type Served struct {
	API API    // with the files in the scratch directory
	Dir string // that directory
}

func socketIn(dir string) string { return filepath.Join(dir, "api.sock") }

// Relay passes the connections of l to the API, until ctx ends. It closes l.
func (s Served) Relay(ctx context.Context, l net.Listener) { relay(ctx, l, "unix", socketIn(s.Dir)) }

// serveOutside runs the sandbox, and calls Serve as soon as its API is ready.
func (r *run) serveOutside(ctx context.Context, spec string, api API) error {
	running, ended := context.WithCancel(ctx)
	var sandboxErr error
	var wg sync.WaitGroup
	wg.Go(func() { defer ended(); sandboxErr = r.Sandbox(ctx, spec) })
	var err error
	for wait.For(running, 100*time.Millisecond) {
		if lifeline, notYet := net.Dial("unix", socketIn(r.Dir)); notYet == nil {
			err = errors.Join(r.Serve(running, Served{api, r.Dir}), lifeline.Close())
			break
		}
	}
	wg.Wait()
	return errors.Join(err, sandboxErr)
}

// serveInside passes connections to the API until the first one ends.
func serveInside(ctx context.Context, s Spec) error {
	u, err := url.Parse(s.API.URL)
	if err != nil {
		return err
	}
	l, err := net.Listen("unix", socketIn(filepath.Dir(s.Result)))
	if err != nil {
		return err
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	context.AfterFunc(ctx, func() { l.Close() })
	lifeline, err := l.Accept()
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	wg.Go(func() { defer end(); _, _ = io.Copy(io.Discard, lifeline) })
	port := u.Port()
	if port == "" {
		port = u.Scheme
	}
	relay(ctx, l, "tcp", net.JoinHostPort(u.Hostname(), port))
	lifeline.Close()
	wg.Wait()
	return nil
}

func relay(ctx context.Context, l net.Listener, network, address string) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, end := context.WithCancel(ctx)
	defer end()
	context.AfterFunc(ctx, func() { l.Close() })
	for {
		from, err := l.Accept()
		if err != nil {
			return
		}
		to, err := net.Dial(network, address)
		if err != nil {
			from.Close()
			continue
		}
		open, closed := context.WithCancel(ctx)
		context.AfterFunc(open, func() { from.Close(); to.Close() })
		wg.Go(func() { defer closed(); _, _ = io.Copy(to, from) })
		wg.Go(func() { defer closed(); _, _ = io.Copy(from, to) })
	}
}
