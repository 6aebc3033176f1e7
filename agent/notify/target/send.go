package target

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/textproto"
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
	Now func() time.Time

	roots *x509.CertPool // nil = the system's
}

// failure is an error whose text is safe to log. Its detail comes from the server, which may repeat a secret.
type failure struct{ reason, detail string }

func (f *failure) Error() string { return f.reason }

// Explain returns an error of [Client.Send] with what the server said. Only admins may see that.
func Explain(err error) string {
	var f *failure
	if errors.As(err, &f) && f.detail != "" {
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
		return &failure{reason: fmt.Sprintf("no response within %v", Timeout)}
	}
	return redact(err)
}

// redact passes on the text of those errors only that cannot contain a secret.
func redact(err error) error {
	var (
		known       *failure
		network     *net.OpError
		certificate *tls.CertificateVerificationError
		reply       *textproto.Error
	)
	switch {
	case errors.As(err, &known):
		return known
	case errors.As(err, &network):
		return &failure{reason: network.Error()}
	case errors.As(err, &certificate):
		return &failure{reason: sanitize.Line(certificate.Error(), 200) + "; check the clock, and that ca-certificates is installed and has the server's CA"}
	case errors.As(err, &reply):
		return &failure{fmt.Sprintf("the mail server refused with code %d", reply.Code), reply.Msg}
	case errors.As(err, new(tls.RecordHeaderError)):
		return &failure{reason: "the server does not use TLS on that port: use http://, ntfy+http:// or smtp://"}
	}
	return &failure{"the connection ended without a valid response", err.Error()}
}

func (c Client) tlsConfig(host string) *tls.Config {
	return &tls.Config{ServerName: host, Time: c.Now, RootCAs: c.roots}
}

// payload returns the JSON for a target. It asks for no markup, so foreign text stays text.
func (t Target) payload(n api.Notification) any {
	switch t.Kind {
	case Ntfy:
		priority, tag := 3, "warning"
		switch {
		case n.Severity == api.Critical:
			priority, tag = 4, "rotating_light"
		case n.State == api.AlertEnded, n.State == api.AlertTest:
			tag = "white_check_mark"
		case n.Severity == api.Info:
			priority, tag = 2, "information_source"
		}
		return map[string]any{"topic": t.to, "title": n.Title, "message": n.Message, "priority": priority, "tags": []string{tag}}
	case Telegram:
		message := map[string]any{
			"chat_id":              t.to,
			"text":                 n.Title + "\n\n" + n.Message,
			"link_preview_options": map[string]any{"is_disabled": true},
			"disable_notification": n.Severity == api.Info && n.State == api.AlertBegan,
		}
		if t.thread != 0 {
			message["message_thread_id"] = t.thread
		}
		return message
	}
	return n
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
	return req, nil
}

// sendHTTP follows no redirect: that could carry a token elsewhere, or end at a login page that responds with 200.
func (c Client) sendHTTP(ctx context.Context, t Target, n api.Notification) error {
	req, err := t.request(ctx, n)
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", "relevo")
	if t.user != "" || t.password != "" {
		req.SetBasicAuth(t.user, t.password)
	}
	transport := &http.Transport{DialContext: c.Dial, TLSClientConfig: c.tlsConfig(""), DisableKeepAlives: true, MaxResponseHeaderBytes: maxResponse}
	defer transport.CloseIdleConnections() // also ends a dial that outlives its request
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	reason := fmt.Sprintf("the server responded with %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	switch resp.StatusCode / 100 {
	case 2:
		return nil
	case 3:
		return &failure{reason + "; add the URL that it redirects to instead", resp.Header.Get("Location")}
	}
	detail, _ := io.ReadAll(io.LimitReader(resp.Body, 512)) // the status is enough
	return &failure{reason, string(detail)}
}
