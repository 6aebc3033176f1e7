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

// ErrSameOnStandby means that the API has a fault that a standby's API would have too, so a failover would not help.
var ErrSameOnStandby = errors.New("every write fails")

// kubeAPI is the real [API]. It creates its client on first use, because the credentials may not exist yet on a standby.
type kubeAPI struct {
	cfg      config.API
	node     string
	kubeNode func() string // returns this host's Node name; nil = not known
	data     *Dataset      // the datastore that the API must serve; nil = not checked

	mu         sync.Mutex
	client     *kube.Client
	lastCanary canaryResult
}

// canaryResult records the outcome of the last canary (a test write to the API), so that Healthy can repeat one that
// has not passed.
type canaryResult struct {
	term uint64
	err  error // nil = the canary has passed, or none was sent
	at   time.Time
}

// canaryRetryInterval is how often Healthy repeats a canary that has not passed.
const canaryRetryInterval = 20 * time.Second

// NewAPI returns an [API] for the API server that cfg describes. node is relevo's name of this host.
func NewAPI(cfg config.API, node string) API { return &kubeAPI{cfg: cfg, node: node} }

// markInconclusive wraps err in [takeover.ErrUnchecked] if err does not show whether the API works, as with rejected
// credentials. It returns any other error unchanged.
func markInconclusive(err error) error {
	if kube.Inconclusive(err) {
		return fmt.Errorf("%w: %w", takeover.ErrUnchecked, err)
	}
	return err
}

// Arguments for [kubeAPI.connect].
const (
	cachedClient = false
	freshClient  = true
)

// connect returns the cached client, and creates it if there is none. With reload it always creates a new client, which
// reads the credentials again.
func (k *kubeAPI) connect(reload bool) (*kube.Client, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.client != nil && !reload {
		return k.client, nil
	}
	if k.client != nil {
		k.client.Close()
	}
	nodeName := ""
	if k.kubeNode != nil {
		nodeName = k.kubeNode()
	}
	var err error
	k.client, err = kube.New(kube.Config{URL: k.cfg.URL, ServerName: k.cfg.ServerName, CAFile: k.cfg.CAFile, TokenFile: k.cfg.TokenFile,
		ClientCertFile: k.cfg.ClientCertFile, ClientKeyFile: k.cfg.ClientKeyFile, Node: nodeName})
	return k.client, err
}

// WaitReady waits until the API reports that it is ready. It reloads the credentials, which a promotion may have
// replaced.
func (k *kubeAPI) WaitReady(ctx context.Context) error {
	client, err := k.connect(freshClient)
	if err != nil {
		return markInconclusive(err)
	}
	return markInconclusive(client.WaitReady(ctx))
}

// Canary proves that the API works, by writing a test object, the canary. It tries every second until the write passes,
// is inconclusive, shows that the API serves another datastore than this host's, or ctx ends. Other failures are
// retried because an API server that has just started may refuse a request while it is busy.
func (k *kubeAPI) Canary(ctx context.Context, term uint64) error {
	for {
		err := k.sendCanary(ctx, term)
		if err == nil || errors.Is(err, takeover.ErrUnchecked) || errors.Is(err, takeover.ErrForeign) {
			return err
		}
		if !wait.For(ctx, time.Second) {
			return err
		}
	}
}

// sendCanary writes the canary, a test object, to the API once. It also checks that the API serves this host's
// datastore, and records the outcome for Healthy.
func (k *kubeAPI) sendCanary(ctx context.Context, term uint64) error {
	var found kube.Canary
	client, err := k.connect(cachedClient)
	if err == nil {
		found, err = client.Canary(ctx, k.node, term)
	}
	err = markInconclusive(err)
	if k.data != nil {
		err = cmp.Or(k.data.checkServed(ctx, found), err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lastCanary = canaryResult{term: term, err: err, at: time.Now()}
	return err
}

// Healthy returns nil if the API is ready, its datastore accepts writes, and the last canary (the test write of a
// promotion) has passed. It repeats a canary that has not passed, once per canaryRetryInterval.
func (k *kubeAPI) Healthy(ctx context.Context) error {
	client, err := k.connect(cachedClient)
	if err != nil {
		return markInconclusive(err)
	}
	readiness, err := client.Ready(ctx)
	switch {
	case kube.Inconclusive(err):
		client.Close() // a new connection reads the credentials again
		return markInconclusive(err)
	case err != nil:
		return err
	case !readiness.OK:
		return errors.New("not ready: " + readiness.Failed())
	}
	if k.data != nil {
		if err := k.data.checkWritable(ctx); err != nil {
			return err
		}
	}
	k.mu.Lock()
	lastCanary := k.lastCanary
	k.mu.Unlock()
	if lastCanary.err != nil && time.Since(lastCanary.at) >= canaryRetryInterval {
		client.Close()
		return k.retryCanary(ctx, lastCanary)
	}
	return lastCanary.err
}

// retryCanary repeats a canary (a test write to the API) that has not passed. If an admission webhook blocked the last
// attempt, this attempt gets a short timeout, after which the webhook's error is returned again. Otherwise a webhook
// that hangs would be mistaken for an API that hangs.
func (k *kubeAPI) retryCanary(ctx context.Context, lastCanary canaryResult) error {
	if kube.WebhookOf(lastCanary.err) == nil {
		return k.sendCanary(ctx, lastCanary.term)
	}
	ctx, cancel := context.WithTimeout(ctx, kube.Timeout)
	defer cancel()
	if err := k.sendCanary(ctx, lastCanary.term); err == nil || ctx.Err() == nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lastCanary.err = lastCanary.err
	return lastCanary.err
}

// AnswersLists reports whether the API server answers list and watch requests. It goes by the readiness check of the
// server's own informers: once they have listed their objects, other clients can too.
func (k *kubeAPI) AnswersLists(ctx context.Context) bool {
	client, err := k.connect(cachedClient)
	if err != nil {
		return false
	}
	readiness, _ := client.Ready(ctx) // without an answer there are no checks
	return slices.ContainsFunc(readiness.Checks, func(check kube.Check) bool { return check.Name == "informer-sync" && check.OK })
}

// Version returns the version of the running API server.
func (k *kubeAPI) Version(ctx context.Context) (string, error) {
	client, err := k.connect(cachedClient)
	if err != nil {
		return "", err
	}
	return client.Version(ctx)
}

// Advertised returns the addresses that the API server advertises to the cluster.
func (k *kubeAPI) Advertised(ctx context.Context) ([]netip.Addr, error) {
	client, err := k.connect(cachedClient)
	if err != nil {
		return nil, err
	}
	return client.Advertised(ctx)
}

// ServedCertificates returns the certificate chain that the API server presents to its clients, or nil if the API has
// no TLS.
func (k *kubeAPI) ServedCertificates(ctx context.Context) ([]*x509.Certificate, error) {
	apiURL, err := url.Parse(k.cfg.URL)
	if err != nil || apiURL.Scheme != "https" {
		return nil, err
	}
	tcpConn, err := kube.Dial(ctx, "tcp", net.JoinHostPort(apiURL.Hostname(), strconv.Itoa(config.PortOf(k.cfg.URL))))
	if err != nil {
		return nil, err
	}
	defer tcpConn.Close()
	conn := tls.Client(tcpConn, &tls.Config{ServerName: apiURL.Hostname(), InsecureSkipVerify: true, MinVersion: tls.VersionTLS12}) // nothing is sent: the chain is only read
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	return conn.ConnectionState().PeerCertificates, nil
}

// ServesEarly reports whether clients can use this host's API already, although the promotion has not finished: the host
// has the virtual IP, if there is one, and the API server answers lists. It is always false for an API server that was
// started on the replica, since that answers lists from old data.
func (h *Host) ServesEarly(ctx context.Context) bool {
	if h.Hot != nil && h.Hot.StartedOnReplica() {
		return false
	}
	if h.Address != nil {
		if state, err := h.Address.State(); err != nil || !state.Held {
			return false
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return h.API.AnswersLists(ctx)
}
