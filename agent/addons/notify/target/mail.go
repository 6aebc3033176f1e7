package target

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/smtp"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

type mailSecurity int

const (
	offeredSTARTTLS mailSecurity = iota
	requiredSTARTTLS
	implicitTLS
	noTLS
)

// boundedConn limits what a server can send: net/smtp reads lines of any length.
type boundedConn struct {
	net.Conn
	limited io.Reader
}

func (c boundedConn) Read(p []byte) (int, error) { return c.limited.Read(p) }

func (c Client) sendMail(ctx context.Context, t Target, n api.Notification) error {
	conn, err := c.Dial(ctx, "tcp", t.Host)
	if err != nil {
		return err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	session, err := c.openSession(boundedConn{conn, io.LimitReader(conn, maxResponse)}, t, n.Sender+"."+n.Cluster+".internal")
	if err != nil {
		return err
	}
	if err := session.Mail(t.from); err != nil {
		return err
	}
	for to := range strings.SplitSeq(t.to, ",") {
		if err := session.Rcpt(to); err != nil {
			return err
		}
	}
	w, err := session.Data()
	if err != nil {
		return err
	}
	if _, err := w.Write(t.formatMail(n)); err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}
	_ = session.Quit() // the server has the mail, so a retry would duplicate it
	return nil
}

// openSession greets the server, encrypts the connection and logs in.
func (c Client) openSession(conn net.Conn, t Target, ownName string) (*smtp.Client, error) {
	host, _, err := net.SplitHostPort(t.Host)
	if err != nil {
		return nil, err
	}
	if t.security == implicitTLS {
		conn = tls.Client(conn, c.tlsConfig(host))
	}
	session, err := smtp.NewClient(conn, host)
	if err != nil {
		return nil, err
	}
	if err := session.Hello(ownName); err != nil {
		return nil, err
	}
	switch offered, _ := session.Extension("STARTTLS"); {
	case t.security == implicitTLS, t.security == noTLS:
	case offered:
		if err := session.StartTLS(c.tlsConfig(host)); err != nil {
			return nil, err
		}
	case t.security == requiredSTARTTLS:
		return nil, &safeError{reason: "the mail server offers no STARTTLS, and a password is never sent without TLS: try port 587 or 465"}
	}
	if t.user == "" {
		return session, nil
	}
	_, mechanisms := session.Extension("AUTH")
	if slices.Contains(strings.Fields(strings.ToUpper(mechanisms)), "PLAIN") {
		return session, session.Auth(smtp.PlainAuth("", t.user, t.password, host))
	}
	return session, session.Auth(&loginAuth{[]string{t.user, t.password}})
}

// loginAuth implements AUTH LOGIN, for servers without PLAIN.
type loginAuth struct{ responses []string }

func (*loginAuth) Start(*smtp.ServerInfo) (string, []byte, error) { return "LOGIN", nil, nil }

func (a *loginAuth) Next(_ []byte, more bool) ([]byte, error) {
	if !more {
		return nil, nil
	}
	if len(a.responses) == 0 {
		return nil, &safeError{reason: "the mail server asks for more than a user and a password"}
	}
	next := a.responses[0]
	a.responses = a.responses[1:]
	return []byte(next), nil
}

func (t Target) formatMail(n api.Notification) []byte {
	var b bytes.Buffer
	// A mail reader would decode an encoded word in foreign text.
	subject := strings.ReplaceAll(sanitize.Line(n.Title, 250), "=?", "= ?")
	for _, header := range [][2]string{
		{"From", "relevo <" + t.from + ">"},
		{"To", strings.ReplaceAll(t.to, ",", ",\r\n ")},
		{"Subject", mime.BEncoding.Encode("utf-8", subject)},
		{"Date", n.At.Format(time.RFC1123Z)},
		{"Message-ID", "<" + sanitize.Line(n.ID+"@"+n.Cluster, 200) + ".internal>"},
		{"Auto-Submitted", "auto-generated"},
		{"MIME-Version", "1.0"},
		{"Content-Type", "text/plain; charset=utf-8"},
		{"Content-Transfer-Encoding", "quoted-printable"},
	} {
		fmt.Fprintf(&b, "%s: %s\r\n", header[0], header[1])
	}
	b.WriteString("\r\n")
	body := quotedprintable.NewWriter(&b)
	fmt.Fprintln(body, n.Message)
	body.Close()
	return b.Bytes()
}
