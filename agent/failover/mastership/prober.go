package mastership

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"sync/atomic"
	"time"
)

// prober asks an API whether it is ready. It keeps the connection: a handshake costs 34 ms on an ARMv6
// board.
type prober struct {
	client    *http.Client
	transport *http.Transport
}

// newProber makes a prober. With a CA file, the server needs a certificate from that CA, for any name: that
// proves that it is this cluster's API. Without one, as on a host that only votes, any server is accepted:
// the request contains nothing secret, and only the status of the response is used.
func newProber(caFile string) *prober {
	transport := &http.Transport{
		DialContext: (&net.Dialer{Timeout: 3 * time.Second}).DialContext,
		TLSClientConfig: &tls.Config{
			MinVersion:         tls.VersionTLS12,
			InsecureSkipVerify: true, // VerifyConnection checks the issuer, but no name
			VerifyConnection:   func(state tls.ConnectionState) error { return verifyIssuer(state.PeerCertificates, caFile) },
		},
		MaxIdleConns:       1,
		IdleConnTimeout:    3 * time.Minute,
		DisableCompression: true,
	}
	noRedirects := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &prober{client: &http.Client{Transport: transport, CheckRedirect: noRedirects}, transport: transport}
}

// verifyIssuer returns an error only if the CA in caFile can be read and has not issued chain.
func verifyIssuer(chain []*x509.Certificate, caFile string) error {
	if caFile == "" {
		return nil
	}
	pem, err := os.ReadFile(caFile) // each time: the file may come after the start
	if err != nil {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	intermediates := x509.NewCertPool()
	for _, cert := range chain[1:] {
		intermediates.AddCert(cert)
	}
	_, err = chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		return fmt.Errorf("another server has its address: %w", err)
	}
	return nil // other faults of the certificate are left to the master's own checks
}

func (p *prober) close() { p.transport.CloseIdleConnections() }

// probe asks the API at target, and after a failure once more over a new connection, since the kept one may be dead.
// It sends no credentials, so 401 and 403 count as success. So does a timeout after the new connection was accepted:
// that API is reachable, and the master itself judges whether it is too slow.
func (p *prober) probe(ctx context.Context, target string) error {
	deadline, _ := ctx.Deadline() // every caller sets one
	first, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
	err := p.getReadyz(first, target)
	cancel()
	if err == nil || ctx.Err() != nil {
		return err
	}
	p.transport.CloseIdleConnections()
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{ConnectDone: func(_, _ string, err error) { connected.Store(err == nil) }}
	err = p.getReadyz(httptrace.WithClientTrace(ctx, trace), target)
	if connected.Load() && errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return err
}

// getReadyz requests /readyz from the API at target. Any status below 500 counts as success.
func (p *prober) getReadyz(ctx context.Context, target string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+target+"/readyz", nil)
	if err != nil {
		return err
	}
	res, err := p.client.Do(req)
	if err != nil {
		if u, ok := errors.AsType[*url.Error](err); ok {
			err = u.Err // without the URL, which the caller knows
		}
		return err
	}
	defer res.Body.Close()
	io.Copy(io.Discard, io.LimitReader(res.Body, 16<<10))
	if res.StatusCode >= 500 {
		return fmt.Errorf("https://%s/readyz: %s", target, res.Status)
	}
	return nil
}
