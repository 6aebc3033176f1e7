package host

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// ErrAlike means that the API fails in a way in which that of a standby would fail, too.
var ErrAlike = errors.New("every write fails")

// kubeAPI is the real [API]. It makes its client when one is needed: on a standby the credentials may not
// exist yet.
type kubeAPI struct {
	cfg      config.API
	node     string
	kubeNode func() string // the name of this host in Kubernetes; nil = not known
	data     *Dataset      // what the API has to serve; nil = not known

	mu       sync.Mutex
	client   *kube.Client
	unproven unprovenTerm
}

// unprovenTerm is a term whose canary has not passed yet.
type unprovenTerm struct {
	term uint64
	why  error // nil = there is no such term
	at   time.Time
}

// provingEvery is how often a canary is tried again that could not be checked.
const provingEvery = 20 * time.Second

// NewAPI makes an API that speaks with the one at cfg.
func NewAPI(cfg config.API, node string) API { return &kubeAPI{cfg: cfg, node: node} }

// judged marks an error that tells nothing about the API.
func judged(err error) error {
	if kube.Inconclusive(err) {
		return fmt.Errorf("%w: %w", takeover.ErrUnchecked, err)
	}
	return err
}

// connect returns the client. If fresh, it reads the credentials again.
func (k *kubeAPI) connect(fresh bool) (*kube.Client, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.client != nil && !fresh {
		return k.client, nil
	}
	if k.client != nil {
		k.client.Close()
	}
	name := ""
	if k.kubeNode != nil {
		name = k.kubeNode()
	}
	var err error
	k.client, err = kube.New(kube.Config{URL: k.cfg.URL, ServerName: k.cfg.ServerName, CAFile: k.cfg.CAFile, TokenFile: k.cfg.TokenFile,
		ClientCertFile: k.cfg.ClientCertFile, ClientKeyFile: k.cfg.ClientKeyFile, Node: name})
	return k.client, err
}

func (k *kubeAPI) WaitReady(ctx context.Context) error {
	c, err := k.connect(true)
	if err != nil {
		return judged(err)
	}
	return judged(c.WaitReady(ctx))
}

// Canary tries until it has an answer that counts, or ctx ends: an API that has just started may refuse a request
// while it is busy.
func (k *kubeAPI) Canary(ctx context.Context, term uint64) error {
	for {
		err := k.prove(ctx, term)
		if err == nil || errors.Is(err, takeover.ErrUnchecked) || errors.Is(err, takeover.ErrForeign) {
			return err
		}
		if !wait.For(ctx, time.Second) {
			return err
		}
	}
}

// prove sends one canary.
func (k *kubeAPI) prove(ctx context.Context, term uint64) error {
	var found kube.Canary
	c, err := k.connect(false)
	if err == nil {
		found, err = c.Canary(ctx, k.node, term)
	}
	if err = judged(err); k.data != nil {
		err = cmp.Or(k.data.checkServed(ctx, found), err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.unproven = unprovenTerm{term, err, time.Now()}
	return err
}

func (k *kubeAPI) Healthy(ctx context.Context) error {
	c, err := k.connect(false)
	if err != nil {
		return judged(err)
	}
	switch r, err := c.Ready(ctx); {
	case kube.Inconclusive(err):
		c.Close() // a new connection reads the credentials again
		return judged(err)
	case err != nil:
		return err
	case !r.OK:
		return errors.New("not ready: " + r.Failed())
	}
	if k.data != nil {
		if err := k.data.checkWritable(ctx); err != nil {
			return err
		}
	}
	k.mu.Lock()
	u := k.unproven
	k.mu.Unlock()
	if u.why != nil && time.Since(u.at) >= provingEvery {
		c.Close()
		return k.proveAgain(ctx, u)
	}
	return u.why
}

// proveAgain does not wait for a webhook that has blocked the last canary. One that hangs would pass for a hung API.
func (k *kubeAPI) proveAgain(ctx context.Context, u unprovenTerm) error {
	if kube.WebhookOf(u.why) == nil {
		return k.prove(ctx, u.term)
	}
	ctx, cancel := context.WithTimeout(ctx, kube.Timeout)
	defer cancel()
	if err := k.prove(ctx, u.term); err == nil || ctx.Err() == nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.unproven.why = u.why
	return u.why
}

// Lists goes by the API server's own informers: when they have listed, so can others.
func (k *kubeAPI) Lists(ctx context.Context) bool {
	c, err := k.connect(false)
	if err != nil {
		return false
	}
	r, _ := c.Ready(ctx) // without an answer there are no checks
	return slices.ContainsFunc(r.Checks, func(c kube.Check) bool { return c.Name == "informer-sync" && c.OK })
}

// Version returns the version of the API server that runs.
func (k *kubeAPI) Version(ctx context.Context) (string, error) {
	c, err := k.connect(false)
	if err != nil {
		return "", err
	}
	return c.Version(ctx)
}

// Advertised returns the addresses that the API server tells to the cluster.
func (k *kubeAPI) Advertised(ctx context.Context) ([]netip.Addr, error) {
	c, err := k.connect(false)
	if err != nil {
		return nil, err
	}
	return c.Advertised(ctx)
}

// Served returns the certificate chain that the API server shows to its clients; nil without TLS.
func (k *kubeAPI) Served(ctx context.Context) ([]*x509.Certificate, error) {
	u, err := url.Parse(k.cfg.URL)
	if err != nil || u.Scheme != "https" {
		return nil, err
	}
	raw, err := kube.Dial(ctx, "tcp", net.JoinHostPort(u.Hostname(), strconv.Itoa(config.PortOf(k.cfg.URL))))
	if err != nil {
		return nil, err
	}
	defer raw.Close()
	conn := tls.Client(raw, &tls.Config{ServerName: u.Hostname(), InsecureSkipVerify: true, MinVersion: tls.VersionTLS12}) // nothing is sent: the chain is only read
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	return conn.ConnectionState().PeerCertificates, nil
}

// ServesEarly reports whether a client would be served although the promotion has not ended. The API server of a hot
// standby does not count: it lists before it has the new revisions.
func (h *Host) ServesEarly(ctx context.Context) bool {
	if h.Hot != nil {
		return false
	}
	if h.Address != nil {
		if state, err := h.Address.State(); err != nil || !state.Held {
			return false
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return h.API.Lists(ctx)
}
