package target

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/textproto"
	"net/url"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Timeout limits one attempt.
const Timeout = 20 * time.Second

const maxResponse = 64 << 10

// Client sends to targets. It keeps no connection.
type Client struct {
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Now is the time at which certificates must be valid: this host's own clock may be wrong.
	Now   func() time.Time
	Roots *Roots
}

// safeError is an error whose text is safe to log. Its detail comes from the server, which may repeat a secret.
type safeError struct{ reason, detail string }

func (f *safeError) Error() string { return f.reason }

// Explain returns an error of [Client.Send] with what the server said. Only admins may see that.
func Explain(err error) string {
	if f, ok := errors.AsType[*safeError](err); ok && f.detail != "" {
		return f.reason + ": " + strings.TrimSpace(sanitize.Line(f.detail, 200))
	}
	return err.Error()
}

// Send makes one attempt. A heartbeat ignores n.
func (c Client) Send(ctx context.Context, t Target, n api.Notification) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	send := c.sendHTTP
	if t.Kind == Mail {
		send = c.sendMail
	}
	err := send(ctx, t, n)
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return &safeError{reason: fmt.Sprintf("no response within %v", Timeout)}
	}
	return redact(err)
}

// redact passes on the text of those errors only that cannot contain a secret.
func redact(err error) error {
	var (
		known       *safeError
		network     *net.OpError
		certificate *tls.CertificateVerificationError
		reply       *textproto.Error
	)
	switch {
	case errors.As(err, &known):
		return known
	case errors.As(err, &network):
		return &safeError{reason: network.Error()}
	case errors.As(err, &certificate):
		return &safeError{reason: sanitize.Line(certificate.Error(), 200) + "; check the clock. For a CA of your own, on each host: copy it to /usr/local/share/ca-certificates/NAME.crt, and run `sudo update-ca-certificates`"}
	case errors.As(err, &reply):
		return &safeError{fmt.Sprintf("the mail server refused with code %d", reply.Code), reply.Msg}
	case errors.As(err, new(tls.RecordHeaderError)):
		return &safeError{reason: "the server does not use TLS on that port: use http://, ntfy+http://, gotify+http:// or smtp://"}
	}
	return &safeError{"the connection ended without a valid response", err.Error()}
}

func (c Client) tlsConfig(host string) *tls.Config {
	return &tls.Config{ServerName: host, Time: c.Now, RootCAs: c.Roots.current()}
}

func (t Target) request(ctx context.Context, n api.Notification) (*http.Request, error) {
	if t.Kind == Heartbeat {
		return http.NewRequestWithContext(ctx, http.MethodGet, t.endpoint, nil)
	}
	body, err := sanitize.JSON(t.payload(n))
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, t.endpoint, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	headers, _ := url.ParseQuery(t.header) // takeHeaders has encoded it
	for name := range headers {
		req.Header.Set(name, headers.Get(name))
	}
	return req, nil
}

// roundTrip returns a response with the start of its body. It follows no redirect: that could carry a token elsewhere,
// or end at a login page that responds with 200.
func (c Client) roundTrip(t Target, req *http.Request, wantBody bool) (*http.Response, string, error) {
	req.Header.Set("User-Agent", "relevo")
	if t.user != "" || t.password != "" {
		req.SetBasicAuth(t.user, t.password)
	}
	transport := &http.Transport{DialContext: c.Dial, DisableKeepAlives: true, MaxResponseHeaderBytes: maxResponse}
	if req.URL.Scheme == "https" {
		transport.TLSClientConfig = c.tlsConfig("")
	}
	defer transport.CloseIdleConnections() // also ends a dial that outlives its request
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 == 2 && !wantBody {
		return resp, "", nil
	}
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 512)) // the status is enough
	return resp, string(body), nil
}

func (c Client) sendHTTP(ctx context.Context, t Target, n api.Notification) error {
	req, err := t.request(ctx, n)
	if err != nil {
		return err
	}
	resp, body, err := c.roundTrip(t, req, t.Kind == Webhook && n.State == api.AlertTest)
	if err != nil {
		return err
	}
	reason := fmt.Sprintf("the server responded with %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	switch resp.StatusCode / 100 {
	case 2:
		if strings.Contains(body, `"event":"message","topic":`) {
			return &safeError{reason: "the server is ntfy, which shows a webhook's JSON as raw text: remove this target, and add " + ntfyForm + ", or ntfy+http://HOST/TOPIC without TLS"}
		}
		return nil
	case 3:
		return &safeError{reason + "; add the URL that it redirects to instead", resp.Header.Get("Location")}
	}
	return &safeError{reason, body}
}

// IsNtfy reports whether a URL that looks like any webhook's is a topic of an ntfy server. Only the server can tell.
func (c Client) IsNtfy(ctx context.Context, text string) bool {
	webhook, _ := Parse(text, false)
	topic, err := Parse(AsNtfy(text), false)
	if webhook.Kind != Webhook || err != nil {
		return false
	}
	u, err := url.Parse(topic.endpoint)
	if err != nil || u.Path != "/" { // ntfy runs below no path
		return false
	}
	u.Path, u.RawQuery = "/v1/health", ""
	ctx, cancel := context.WithTimeout(ctx, Timeout/4)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return false
	}
	_, body, _ := c.roundTrip(topic, req, true) // the test message reports a failure
	return strings.TrimSpace(body) == `{"healthy":true}`
}
