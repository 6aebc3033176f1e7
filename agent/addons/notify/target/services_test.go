package target

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// TestServices builds the request for each spelling, and sends none.
func TestServices(t *testing.T) {
	const hook = "abcdefghijklmnopqrstuvwxyz"
	n := api.Notification{Severity: api.Critical, Title: "T", Message: "@all <!here> [a](b)"}
	const text, plain = `"T\n\n@` + "\u200b" + `all ‹!here> [a] (b)"`, `"@all <!here> [a](b)"`
	for _, c := range []struct{ spellings, url, body string }{
		{"https://discord.com/api/webhooks/1234/Ex-a discord://Ex-a@1234 discord://1234/Ex-a/", "https://discord.com/api/webhooks/1234/Ex-a",
			`{"allowed_mentions":{"parse":[]},"content":` + text + `}`},
		{"discord://bot@1/a?thread=7 discord://a@1?username=bot&thread_id=7", "https://discord.com/api/webhooks/1/a?thread_id=7",
			`{"allowed_mentions":{"parse":[]},"content":` + text + `,"username":"bot"}`},
		{"https://hooks.slack.com/services/T1/B2/c3 slack://hook:T1-B2-c3@webhook slack://T1/B2/c3", "https://hooks.slack.com/services/T1/B2/c3", `{"text":` + text + `}`},
		{"https://chat.example.org/hooks/" + hook + " mattermost://chat.example.org/" + hook + " mmosts://chat.example.org/" + hook, "https://chat.example.org/hooks/" + hook, `{"text":` + text + `}`},
		{"mattermost://bot@h/t/ops?disabletls=yes mmost://bot@h/t?channel=ops", "http://h/hooks/t", `{"channel":"ops","text":` + text + `,"username":"bot"}`},
		{"https://chat.googleapis.com/v1/spaces/S/messages?key=K&token=T googlechat://chat.googleapis.com/v1/spaces/S/messages?key=K&token=T gchat://S/K/T",
			"https://chat.googleapis.com/v1/spaces/S/messages?key=K&token=T", `{"text":` + text + `}`},
		{"https://h/g/message?token=AzyoeNS.D4iJLVa gotify://h/g/AzyoeNS.D4iJLVa/ gotifys://h/g/AzyoeNS.D4iJLVa?priority=8", "https://h/g/message?token=AzyoeNS.D4iJLVa",
			`{"message":` + plain + `,"priority":8,"title":"T"}`},
		{"pushover://shoutrrr:Tok@Usr/?devices=a,b pover://Usr@Tok/a/b https://api.pushover.net/1/messages.json?token=Tok&user=Usr&device=a,b", "https://api.pushover.net/1/messages.json",
			`{"device":"a,b","message":` + plain + `,"priority":1,"title":"T","token":"Tok","user":"Usr"}`},
		{"ntfy://Pis?mode=cloud&priority=max&tags=pi https://ntfy.sh/Pis?priority=5&tags=pi ntfys://ntfy.sh?to=Pis&auth=token&priority=5&tags=pi", "https://ntfy.sh/",
			`{"message":` + plain + `,"priority":5,"tags":["rotating_light","pi"],"title":"T","topic":"Pis"}`},
		{"generic+http://h/a?k=v&template=json generic://h/a?disabletls=yes&k=v json://h/a?k=v json://h/a?-k=v", "http://h/a?k=v", `{"id":`},
	} {
		for spelling := range strings.FieldsSeq(c.spellings) {
			parsed, err := Parse(spelling, false)
			if err != nil {
				t.Errorf("%s: %v", spelling, err)
				continue
			}
			body, _ := sanitize.JSON(parsed.payload(n))
			if parsed.endpoint != c.url || !strings.HasPrefix(string(body), c.body) || len(Ignored(spelling, false)) > 0 {
				t.Errorf("%s: %s %s, ignoring %q", spelling, parsed.endpoint, body, Ignored(spelling, false))
			}
		}
	}
	discord, _ := Parse("discord://a@1", false)
	if text := discord.payload(api.Notification{Message: strings.Repeat("x", 3000)}).(map[string]any)["content"].(string); len(text) > 2000 {
		t.Errorf("Discord refuses %d characters", len(text))
	}
	generic, _ := Parse("generic://h/a?@authorization=Bearer+x&+X-B=2", false)
	if req, err := generic.request(t.Context(), n); err != nil || req.Header.Get("Authorization") != "Bearer x" || req.Header.Get("X-B") != "2" || req.URL.RawQuery != "" {
		t.Errorf("%+v, %v", req, err)
	}
}

func TestIgnored(t *testing.T) {
	for text, want := range map[string]string{
		"ntfy://h/t?Title=s3cret&priority=9#s3cret": "the option Title, the option priority, the text after #",
		"telegram://1:a@telegram?chats=1&s3cret":    "an unknown option",
		"smtp://mx/s3cret?to=a@x&usehtml=yes":       "the option usehtml, the path",
		"slack://bot@T1/B2/c3/#ops":                 "the bot's name, the channel",
		"generic://h/a?method=PUT&k=v":              "the option method",
		"json://h/a?:k=v&%24l=w":                    "the extra JSON fields",
		"https://h/a?k=v":                           "",
	} {
		if got := strings.Join(Ignored(text, false), ", "); got != want {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}

func TestNtfyIsRecognised(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Host != "nas.example.org:8080":
		case r.URL.Path == "/v1/health":
			json.NewEncoder(w).Encode(map[string]bool{"healthy": true})
		default:
			fmt.Fprint(w, `{"id":"a","time":1,"event":"message","topic":"pis"}`)
		}
	}))
	defer server.Close()
	c := clientOf(server.Listener)
	const topic = " http://nas.example.org:8080/pis"
	if got, _ := Parse(AsNtfy(topic), false); !c.IsNtfy(t.Context(), topic) || got.endpoint != "http://nas.example.org:8080/" || c.IsNtfy(t.Context(), "http://other.example.org/pis") {
		t.Errorf("%#v", got)
	}
	stored, _ := Parse(topic, false)
	if err := c.Send(t.Context(), stored, api.Notification{State: api.AlertTest}); err == nil || !strings.Contains(err.Error(), "ntfy+http://") {
		t.Errorf("the test of a target that an earlier release has stored: %v", err)
	}
}

// install makes the certificate of a server the host's only CA; nil = there is none.
func install(t *testing.T, server *httptest.Server) {
	var text []byte
	if server != nil {
		text = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	}
	bundle := os.Getenv("SSL_CERT_FILE")
	if !strings.HasSuffix(bundle, "test-bundle.crt") {
		bundle = filepath.Join(t.TempDir(), "test-bundle.crt")
		t.Setenv("SSL_CERT_FILE", bundle)
		t.Setenv("SSL_CERT_DIR", filepath.Dir(bundle))
	}
	if err := os.WriteFile(bundle, text, 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestNewCANeedsNoRestart(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	c := clientOf(server.Listener)
	install(t, nil)
	if err := send(t, c, "https://example.com/"); err == nil || !strings.Contains(err.Error(), "update-ca-certificates") {
		t.Fatalf("without the CA: %v", err)
	}
	install(t, server)
	if err := send(t, c, "https://example.com/"); err != nil {
		t.Error(err)
	}
}
