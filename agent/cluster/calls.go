package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/util/wait"
)

// Empty is a message without content.
type Empty = rpc.None

// Paths of calls that several components make. The comment on each names the component that answers it.
const (
	PathSummary     = "/v1/summary"     // status
	PathCheck       = "/v1/check"       // readiness
	PathHistory     = "/v1/history"     // status
	PathMemberState = "/v1/trust/state" // trust
)

// askTimeout limits a call that a person or a loop waits for.
const askTimeout = 3 * time.Second

// ErrLost means that a member was not asked since gossip has lost it.
var ErrLost = errors.New("it is lost")

// Ask calls another member, and gives up after 3 seconds.
func (d *Directory) Ask(ctx context.Context, node, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return d.Port.PostJSON(ctx, node, path, in, out)
}

// AskVoter is Ask for a member that gossips that it votes. It fails if the member is a guest, whose answer is not
// trusted. That is checked after the call, since this host may learn it only from the connection.
func (d *Directory) AskVoter(ctx context.Context, node, path string, in, out any) error {
	err := d.Ask(ctx, node, path, in, out)
	if err == nil && d.Port.Guest(node) {
		return fmt.Errorf("%s is a guest, and cannot speak for the cluster", node)
	}
	return err
}

// ProbeTCP tests whether addr accepts a TCP connection within limit, and closes the connection at once.
func (d *Directory) ProbeTCP(ctx context.Context, addr string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := d.Dial(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	conn.Close()
	return nil
}

// Stream starts a streaming call to a member, which may be this host. It fails if the member is a guest. The caller
// closes the returned body.
func (d *Directory) Stream(ctx context.Context, node, path string, query url.Values, body io.Reader) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, path+"?"+query.Encode(), body)
	if err != nil {
		return nil, err
	}
	resp, err := d.Port.Stream(node, req)
	if err != nil {
		return nil, err
	}
	if d.Port.Guest(node) {
		resp.Body.Close()
		return nil, errors.New("it is a guest")
	}
	return api.Streamed(resp)
}

// RequireEnrolled returns an error unless the key of the caller's certificate is the one that the roster lists for from.
// A certificate that the CA has signed is not enough. It waits up to a second for a newer roster.
func (d *Directory) RequireEnrolled(ctx context.Context, from string) error {
	check := func() error {
		if cert := peer.CertOf(ctx); cert == nil || !d.Roster().Has(from, peer.KeySum(cert)) {
			return fmt.Errorf("%s is not known as a member yet: try again in some seconds", from)
		}
		return nil
	}
	if check() == nil {
		return nil
	}
	// The caller may just have joined. Gossip takes seconds to spread the new roster.
	wait.Wake(d.UnknownCaller)
	return wait.Retry(ctx, time.Second, check)
}
