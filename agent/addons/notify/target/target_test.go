package target

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/test/inbox"
)

var spellings = map[Target][]string{
	{Kind: Ntfy, Host: "ntfy.example.com", endpoint: "https://ntfy.example.com/", to: "Secret"}: {
		"ntfy://ntfy.example.com/Secret", " 'HTTPS://Ntfy.Example.com/Secret/'\r\n", "ntfy.example.com/Secret", "<ntfys://ntfy.example.com/Secret>"},
	{Kind: Ntfy, Host: "pi:2586", endpoint: "http://pi:2586/base/", to: "t", password: "tk_1"}: {
		"ntfy+http://tk_1@pi:2586/base/t", "ntfy://:tk_1@pi:2586/base/t?Scheme=HTTP", "ntfy://pi:2586/base/t?disabletls=yes&token=tk_1"},
	{Kind: Telegram, Host: telegramHost, endpoint: "https://api.telegram.org/bot12:A-b/sendMessage", to: "-100", thread: 7}: {
		"telegram://12:A-b@telegram?chats=-100:7", "tgram://bot12:A-b/-100:7/", "https://api.telegram.org/bot12:A-b/sendMessage?chat_id=-100&message_thread_id=7&text=hi"},
	{Kind: Mail, Host: "mx:587", user: "a+b@x.org", password: "p#/? @", to: "a+b@x.org", from: "a+b@x.org", security: requiredSTARTTLS}: {
		"smtp://a+b@x.org:p#/? @@mx", "SMTP://a%2Bb%40x.org:p%23%2F%3F%20%40@MX:587/?fromAddress=a+b@x.org&toAddresses=a+b@x.org"},
	{Kind: Mail, Host: "mx:465", to: "a@x,b@x", from: "a@x", security: implicitTLS}: {"smtps://mx?to=a@x, b@x", "smtp://mx:465?to=a@x&to=b@x"},
	{Kind: Mail, Host: "smtp.gmail.com:587", user: "ann@gmail.com", password: "p", to: "ann@gmail.com", from: "ann@gmail.com", security: requiredSTARTTLS}: {
		"mailto://ann:p@gmail.com", "mailtos://gmail.com?user=ann&pass=p"},
	{Kind: Mail, Host: "mx.x.org:465", user: "ann", password: "p", to: "b@y.org", from: "ann@x.org", security: implicitTLS}: {
		"mailtos://ann:p@x.org?smtp=mx.x.org&mode=ssl&to=b@y.org"},
	{Kind: Discord, Host: "discord.com", endpoint: "https://discord.com/api/webhooks/1/a"}:       {"discord://a@1", "https://discord.com/api/webhooks/1/a"},
	{Kind: Webhook, Host: "[fd00::1]:8123", endpoint: "http://[fd00::1]:8123/api/webhook/X?a=b"}: {"http://[fd00::1]:8123/api/webhook/X?a=b#top"},
}

func TestParse(t *testing.T) {
	for want, texts := range spellings {
		for _, text := range texts {
			if got, err := Parse(text, false); got != want || err != nil {
				t.Errorf("%q: %#v, %v", text, got, err)
			}
		}
	}
	for text, want := range map[string]string{
		"s3cret":                                    "no scheme",
		"mailto:s3cret@x.org":                       "smtp://",
		"s3cret://x":                                "not supported",
		"ntfy://s3cret":                             "needs a server", // no public one is assumed
		"https://u:s3cret/x@host/":                  "malformed",
		"http://host:70000/s3cret":                  "port",
		"http://host/s3cret\nX: y":                  "one line",
		"telegram://1:s3cret@telegram":              "one chat",
		"telegram://1:s3cret@pi?chats=1":            "cannot name a server",
		"telegram://s3cret@telegram?chats=1":        "bot token",
		"smtp://u:s3cret@mx":                        "no recipient",
		"smtp://u:s3cret@mx?to=a@x&starttls=no":     "never sent without TLS",
		"smtp://u:s3cret@mx?to=a@x%0D%0ABcc:b@x":    "invalid address",
		"http://h/" + strings.Repeat("s3cret", 300): "limit",
	} {
		if _, err := Parse(text, false); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%.60q: %v, want %q", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, texts := range spellings {
		for _, text := range texts {
			f.Add(text, false)
		}
	}
	for _, text := range []string{"slack://hook:A-B-c@webhook", "pover://u@t/d", "gchat://s/k/t", "mmost://u@h/t", "gotify://h/t", "generic://h?@a=b", "ntfy://t?mode=cloud"} {
		f.Add(text, false)
	}
	f.Fuzz(func(t *testing.T, text string, heartbeat bool) {
		got, err := Parse(text, heartbeat)
		if err != nil {
			return
		}
		if got.Host == "" || strings.ContainsAny(got.Host, "@/?") || strings.ContainsFunc(got.Host+got.to+got.from, sanitize.Unprintable) || heartbeat != (got.Kind == Heartbeat) {
			t.Errorf("%q: %#v", text, got)
		}
	})
}

var sample = api.Notification{ID: "1", Cluster: "home", Sender: "pi1", Severity: api.Critical, Title: "Cámara\r\nBcc: x@y", Message: "<b>*x*</b>\n.\nQUIT"}

// clientOf returns a client that reaches nothing but l. The certificates of httptest are for example.com.
func clientOf(l net.Listener) Client {
	return Client{Roots: new(Roots), Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, l.Addr().String())
	}}
}

func send(t *testing.T, c Client, url string) error {
	t.Helper()
	parsed, err := Parse(url, false)
	if err != nil {
		t.Fatal(err)
	}
	return c.Send(t.Context(), parsed, sample)
}

func TestSendHTTP(t *testing.T) {
	var in inbox.Inbox
	server := httptest.NewTLSServer(&in)
	defer server.Close()
	install(t, server)
	c := clientOf(server.Listener)
	for url, want := range map[string]inbox.Message{
		"ntfy://tk_1@example.com/t":                        {Path: "/", Login: ":tk_1", Body: `{"message":"<b>*x*</b>\n.\nQUIT","priority":4,"tags":["rotating_light"],"title":"Cámara\r\nBcc: x@y","topic":"t"}`},
		"https://example.com/bot1:a/sendMessage?chat_id=5": {Path: "/bot1:a/sendMessage", Body: `{"chat_id":"5","disable_notification":false,"link_preview_options":{"is_disabled":true},"text":"Cámara`},
		"https://u:p@example.com/hook?k=v":                 {Path: "/hook?k=v", Login: "u:p", Body: `{"id":"1",`},
	} {
		err := send(t, c, url)
		if got := in.At(want.Path); err != nil || len(got) != 1 || got[0].Login != want.Login || !strings.HasPrefix(got[0].Body, want.Body) {
			t.Errorf("%s: %+v, %v", url, got, err)
		}
	}
	c.Now = func() time.Time { return server.Certificate().NotAfter.Add(time.Hour) }
	if err := send(t, c, "https://example.com/"); err == nil || !strings.Contains(err.Error(), "check the clock") {
		t.Errorf("with an expired certificate: %v", err)
	}
}

func TestErrorsHaveNoSecret(t *testing.T) {
	for want, handler := range map[string]http.HandlerFunc{
		"404 Not Found": func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.RequestURI+"\x1b", http.StatusNotFound) },
		"redirects":     func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, r.RequestURI+"/", http.StatusFound) },
		"valid response": func(w http.ResponseWriter, r *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprintln(conn, r.RequestURI)
			conn.Close()
		},
	} {
		server := httptest.NewTLSServer(handler)
		install(t, server)
		err := send(t, clientOf(server.Listener), "https://example.com/s3cret")
		server.Close()
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Fatalf("%v, want %s", err, want)
		}
		if text := Explain(err); !strings.Contains(text, "s3cret") || strings.Contains(text, "\x1b") {
			t.Errorf("an admin sees %q", text)
		}
	}
}

func TestSendMail(t *testing.T) {
	certified := httptest.NewTLSServer(nil)
	defer certified.Close()
	install(t, certified)
	for _, c := range []struct {
		url, login, refusal string
		server              inbox.SMTP
	}{
		{url: "smtp://example.com?to=a@x"},
		{url: "smtp://a@x:p@example.com", login: "a@x:p", server: inbox.SMTP{StartTLS: certified.TLS, Auth: "PLAIN"}},
		{url: "smtps://a@x:p@example.com", login: "a@x:p", server: inbox.SMTP{Auth: "LOGIN"}},
		{url: "smtp://other.test?to=a@x&starttls=no", server: inbox.SMTP{StartTLS: certified.TLS}},
		{url: "smtp://a@x:p@other.test", refusal: "certificate", server: inbox.SMTP{StartTLS: certified.TLS}},
		{url: "smtp://a@x:p@example.com", refusal: "offers no STARTTLS", server: inbox.SMTP{Auth: "LOGIN"}},
		{url: "smtps://a@x:p@example.com", refusal: "code 504", server: inbox.SMTP{Auth: "XOAUTH2"}},
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(c.url, "smtps") {
			l = tls.NewListener(l, certified.TLS)
		}
		var in inbox.Inbox
		go in.ServeSMTP(l, c.server)
		err = send(t, clientOf(l), c.url)
		l.Close()
		got := in.At(inbox.MailPath)
		if c.refusal != "" {
			if err == nil || !strings.Contains(err.Error(), c.refusal) || len(got) > 0 {
				t.Errorf("%s: %v, want %s", c.url, err, c.refusal)
			}
			continue
		}
		if err != nil || len(got) != 1 || got[0].Login != c.login {
			t.Fatalf("%s: %+v, %v", c.url, got, err)
		}
		m, err := mail.ReadMessage(strings.NewReader(got[0].Body))
		if err != nil {
			t.Fatal(err)
		}
		subject, _ := new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
		body, _ := io.ReadAll(quotedprintable.NewReader(m.Body))
		if subject != "Cámara  Bcc: x@y" || m.Header.Get("Bcc") != "" || string(body) != sample.Message+"\n" {
			t.Errorf("%s:\n%s", c.url, got[0].Body)
		}
	}
}
