// Package inbox receives notifications in tests, over HTTP and SMTP.
package inbox

import (
	"crypto/tls"
	"encoding/base64"
	"io"
	"net"
	"net/http"
	"net/textproto"
	"slices"
	"strings"
	"sync"
)

// MailPath is the path under which mail is kept.
const MailPath = "mail"

// Message is an HTTP request or a mail.
type Message struct {
	Path  string // with the query
	Login string // user:password
	Body  string
}

// Inbox keeps what arrives. The zero value is ready to use.
type Inbox struct {
	mu       sync.Mutex
	messages []Message
}

func (in *Inbox) add(m Message) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.messages = append(in.messages, m)
}

// At returns the messages that have arrived at a path.
func (in *Inbox) At(path string) []Message {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(in.messages), func(m Message) bool { return m.Path != path })
}

func (in *Inbox) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	m := Message{Path: r.RequestURI, Body: string(body)}
	if user, password, ok := r.BasicAuth(); ok {
		m.Login = user + ":" + password
	}
	in.add(m)
}

// SMTP describes a mail server.
type SMTP struct {
	StartTLS *tls.Config // nil = not offered
	Auth     string      // PLAIN or LOGIN
}

// ServeSMTP accepts mail until l is closed.
func (in *Inbox) ServeSMTP(l net.Listener, s SMTP) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		go in.session(conn, s)
	}
}

func decode(s string) string {
	plain, _ := base64.StdEncoding.DecodeString(s)
	return string(plain)
}

func (in *Inbox) session(conn net.Conn, s SMTP) {
	defer conn.Close()
	text := textproto.NewConn(conn)
	exchange := func(reply string) string {
		text.PrintfLine("%s", reply)
		line, _ := text.ReadLine() // "" ends the session
		return line
	}
	login := ""
	for line := exchange("220 inbox"); line != ""; {
		reply := "250 ok"
		switch verb, argument, _ := strings.Cut(line, " "); {
		case verb == "EHLO" && s.StartTLS != nil:
			reply = "250-inbox\r\n250 STARTTLS"
		case verb == "EHLO":
			reply = "250-inbox\r\n250 AUTH " + s.Auth
		case verb == "STARTTLS":
			text.PrintfLine("220 ready")
			text = textproto.NewConn(tls.Server(conn, s.StartTLS))
			s.StartTLS = nil
			line, _ = text.ReadLine()
			continue
		case verb == "AUTH" && !strings.HasPrefix(argument, s.Auth):
			reply = "504 unknown mechanism"
		case line == "AUTH LOGIN":
			login = decode(exchange("334 VXNlcm5hbWU6")) + ":" + decode(exchange("334 UGFzc3dvcmQ6"))
			reply = "235 ok"
		case verb == "AUTH":
			login = strings.Join(strings.Split(decode(strings.TrimPrefix(argument, "PLAIN ")), "\x00")[1:], ":")
			reply = "235 ok"
		case verb == "DATA":
			text.PrintfLine("354 continue")
			body, err := text.ReadDotBytes()
			if err != nil {
				return
			}
			in.add(Message{MailPath, login, string(body)})
		case verb == "QUIT":
			reply = "221 bye"
		}
		line = exchange(reply)
	}
}
