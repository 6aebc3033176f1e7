// Package kube speaks with the API of a Kubernetes control plane. It asks whether the API is
// ready and proves that it works, marks the Node of a lost master, and writes conditions of this
// host to its Node. It touches nothing but the API server that [Config] names.
package kube

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/go-logr/logr"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/transport"
	"k8s.io/client-go/util/flowcontrol"
	"k8s.io/klog/v2"

	"relevo.dev/relevo/agent/kube/kubeconfig"
	"relevo.dev/relevo/agent/util/wait"
)

// Config says how to reach the API.
type Config struct {
	URL            string
	ServerName     string // the name in the API's certificate; "" = that in URL
	CAFile         string
	TokenFile      string
	ClientCertFile string // PEM, or a kubeconfig whose name ends in .conf
	ClientKeyFile  string
	// Node is Kubernetes' name of this host, which the canary notes; "" = not known.
	Node string
	// NoProxy ignores a proxy in the environment.
	NoProxy bool
}

// Client speaks with one API server.
type Client struct {
	HTTP    *http.Client
	base    *url.URL
	limiter flowcontrol.RateLimiter
	cfg     Config
	view    *view // nil = it has none
}

const (
	// Timeout limits a request.
	Timeout = 5 * time.Second
	// maxText limits how much is read of an answer that is text, in bytes.
	maxText = 64 << 10
	// maxChecks limits how many checks of an API server are kept.
	maxChecks = 200
)

// dialer notices within half a minute that the host at the other end is gone: a watch may
// have nothing to say for minutes.
var dialer = net.Dialer{
	Timeout:         10 * time.Second,
	KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 4},
	Control:         markSocket,
}

// init silences client-go. It would write a line for each request while a token file is missing,
// past the agent's log and onto the SD card. What matters comes back as an error, too.
func init() { klog.SetLogger(logr.Discard()) }

// New makes a client. It reads the files that cfg names, which a standby may not have yet, so
// each promotion makes a new client. A client notices when the files change.
func New(cfg Config) (*Client, error) {
	c, err := newClient(cfg)
	if err != nil {
		return nil, inconclusive{fmt.Errorf("prepare the client of %s: %w", cfg.URL, err)}
	}
	return c, nil
}

func newClient(cfg Config) (*Client, error) {
	base, err := url.Parse(cfg.URL)
	if err != nil {
		return nil, err
	}
	tc, err := transportConfig(cfg)
	if err != nil {
		return nil, err
	}
	rt, err := transport.New(tc)
	if err != nil {
		return nil, err
	}
	return &Client{
		HTTP:    &http.Client{Transport: rt},
		base:    base,
		limiter: flowcontrol.NewTokenBucketRateLimiter(50, 100), // a second, at once
		cfg:     cfg,
	}, nil
}

func transportConfig(cfg Config) (*transport.Config, error) {
	tc := &transport.Config{
		UserAgent: "relevo",
		// client-go shares one transport among all clients of the same files, with the CA that
		// the first of them read. A dial function of its own gives each client its own.
		DialHolder: &transport.DialHolder{Dial: Dial},
		// With HTTP/1.1 a request that times out closes its connection. With HTTP/2 the next
		// requests would wait for the same dead host.
		TLS: transport.TLSConfig{ServerName: cfg.ServerName, CAFile: cfg.CAFile, NextProtos: []string{"http/1.1"}},
	}
	// client-go would trust no server for five minutes, even if the file is only about to be written.
	if info, err := os.Stat(cfg.CAFile); err == nil && info.Size() == 0 {
		return nil, fmt.Errorf("%s is empty", cfg.CAFile)
	}
	if cfg.NoProxy {
		tc.Proxy = http.ProxyURL(nil)
	}
	if cfg.TokenFile != "" {
		// BearerTokenFile would continue with a refused token for up to a minute.
		token := transport.NewCachedFileTokenSource(cfg.TokenFile)
		if _, err := token.Token(); err != nil {
			return nil, err
		}
		tc.Wrap(transport.ResettableTokenSourceWrapTransport(token))
	}
	if !kubeconfig.HoldsKeyPair(cfg.ClientCertFile) {
		tc.TLS.CertFile = cfg.ClientCertFile
		tc.TLS.KeyFile = cfg.ClientKeyFile
		return tc, nil
	}
	// The certificate is read for each connection, since kubeadm renews it.
	load := func() (*tls.Certificate, error) { return kubeconfigCertificate(cfg.ClientCertFile) }
	if _, err := load(); err != nil {
		return nil, err
	}
	tc.TLS.GetCertHolder = &transport.GetCertHolder{GetCert: load}
	return tc, nil
}

func kubeconfigCertificate(path string) (*tls.Certificate, error) {
	cert, key, err := kubeconfig.KeyPair(path, kubeconfig.ReadFile)
	if err != nil {
		return nil, inconclusive{err}
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, inconclusive{fmt.Errorf("read the certificate in %s: %w", path, err)}
	}
	return &pair, nil
}

// Close closes the idle connections. client-go's transport hides them from
// [http.Client.CloseIdleConnections].
func (c *Client) Close() { utilnet.CloseIdleConnectionsFor(c.HTTP.Transport) }

// Check is one line of /readyz?verbose.
type Check struct {
	Name string
	OK   bool
	Text string
}

// Readiness is the API server's answer to the question whether it is ready.
type Readiness struct {
	OK     bool
	Checks []Check
}

// Failed names the checks that failed.
func (r Readiness) Failed() string {
	var names []string
	for _, c := range r.Checks {
		if !c.OK {
			names = append(names, c.Name)
		}
	}
	return strings.Join(names, ", ")
}

// Ready asks /readyz. It returns an error if there was no answer; the answer "not ready" is
// no error. Only ctx limits it: an API on a busy board is slow, and works.
func (c *Client) Ready(ctx context.Context) (Readiness, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(c.cfg.URL, "/")+"/readyz?verbose", nil)
	if err != nil {
		return Readiness{}, err
	}
	res, err := c.HTTP.Do(req)
	if err != nil {
		return Readiness{}, fmt.Errorf("ask the API whether it is ready: %w", err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, maxText))
	if err != nil {
		return Readiness{}, fmt.Errorf("ask the API whether it is ready: %w", err)
	}
	switch res.StatusCode {
	case http.StatusOK, http.StatusInternalServerError, http.StatusServiceUnavailable:
		return Readiness{OK: res.StatusCode == http.StatusOK, Checks: parseChecks(body)}, nil
	case http.StatusUnauthorized, http.StatusForbidden:
		return Readiness{}, inconclusive{fmt.Errorf("ask the API whether it is ready: %s: the credentials in candidate.control_plane.api are not accepted", res.Status)}
	}
	return Readiness{}, inconclusive{fmt.Errorf("ask %s whether it is ready: %s", c.cfg.URL, res.Status)}
}

// parseChecks reads "[+]ping ok" and "[-]etcd failed: reason withheld".
func parseChecks(body []byte) []Check {
	var out []Check
	sc := bufio.NewScanner(bytes.NewReader(body))
	for sc.Scan() && len(out) < maxChecks {
		line := sc.Text()
		ok := strings.HasPrefix(line, "[+]")
		if !ok && !strings.HasPrefix(line, "[-]") {
			continue
		}
		name, text, _ := strings.Cut(line[3:], " ")
		out = append(out, Check{name, ok, text})
	}
	return out
}

// WaitReady asks until the API is ready, at first ten times a second: a failover waits for it.
func (c *Client) WaitReady(ctx context.Context) error {
	last, patience := errors.New("it has not answered"), Timeout
	for pause := 100 * time.Millisecond; ; pause = min(pause*5/4, 500*time.Millisecond) {
		try, cancel := context.WithTimeout(ctx, patience)
		r, err := c.Ready(try)
		if try.Err() != nil {
			patience *= 2 // the first connection may hang in a server that starts; or all answers are slow
		}
		cancel()
		switch {
		case err == nil && r.OK:
			return nil
		case err == nil:
			last = fmt.Errorf("not ready: %s", r.Failed())
		case ctx.Err() == nil:
			last = withClock(err, time.Now())
		}
		if !wait.For(ctx, pause) {
			return fmt.Errorf("wait for the API at %s: %w; last it was: %w", c.cfg.URL, ctx.Err(), last)
		}
	}
}

// inconclusive marks an error that tells nothing about the API.
type inconclusive struct{ error }

func (e inconclusive) Unwrap() error { return e.error }

// Inconclusive reports whether an error means that relevo could not check the API, and not that the API fails:
// it does not accept the credentials, a rule of the cluster refuses the request, or its certificate does not fit
// this host's settings or clock.
func Inconclusive(err error) bool {
	if s, ok := errors.AsType[*StatusError](err); ok {
		return s.Code < 500 && s.Code != http.StatusConflict && s.Code != http.StatusTooManyRequests || strings.Contains(s.Message, "webhook")
	}
	var op *net.OpError
	return errors.As(err, new(inconclusive)) || errors.As(err, new(*tls.CertificateVerificationError)) ||
		errors.As(err, &op) && op.Op == "remote error" // an alert of TLS
}

// withClock adds this host's time to an error about a certificate's time: on a board without
// a battery the clock is more often wrong than the certificate.
func withClock(err error, now time.Time) error {
	var bad x509.CertificateInvalidError
	if !errors.As(err, &bad) || bad.Reason != x509.Expired {
		return err
	}
	return fmt.Errorf("%w; this host's clock says %s: if that is wrong, set it (timedatectl), else renew the certificate", err, now.UTC().Format(time.DateTime))
}
