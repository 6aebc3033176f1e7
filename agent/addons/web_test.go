package addons_test

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/web"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/ops"
	"relevo.dev/relevo/test/testcluster"
)

// tab sends what the script of the page sends.
type tab struct {
	t      *testing.T
	page   *web.Server
	header http.Header
}

func (b tab) send(path, body string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, "/api/"+path, strings.NewReader(body))
	if r.Header = b.header; body != "" {
		r.Method = http.MethodPost
	}
	w := httptest.NewRecorder()
	b.page.ServeHTTP(w, r)
	return w
}

func (b tab) want(path, body string, code int, text string) *httptest.ResponseRecorder {
	b.t.Helper()
	w := b.send(path, body)
	if w.Code != code || !strings.Contains(w.Body.String(), text) {
		b.t.Fatalf("%s %.60s: %d %.600s; want %d with %q", path, body, w.Code, w.Body, code, text)
	}
	return w
}

func (b tab) with(name, value string) tab {
	b.header = b.header.Clone()
	b.header.Set(name, value)
	return b
}

// pageAgent is the agent as a page sees it whose clock is right.
type pageAgent struct{ *ops.Handler }

func (pageAgent) Ahead() time.Duration { return 0 }

// newTab starts the page on a host.
func newTab(t *testing.T, h *testcluster.Host) tab {
	page := web.New(web.Config{Agent: pageAgent{h.Agent.Ops}, StateDir: t.TempDir(), Log: slog.New(slog.DiscardHandler), Via: h.World.Net.Dialer("10.99.0.77")})
	t.Cleanup(page.Close)
	return tab{t, page, http.Header{}}
}

// link returns the body of the request that a link leads to. Its session lasts for five minutes.
func (b tab) link(h *testcluster.Host, name string, role api.AccessRole) string {
	b.t.Helper()
	l, err := h.Agent.Ops.Login(b.t.Context(), api.AccessRequest{Name: name, Role: role, Seconds: 300})
	if err != nil {
		b.t.Fatal(err)
	}
	return `{"code":"` + l.Code + `"}`
}

func (b tab) login(link string) tab {
	b.t.Helper()
	w := b.want("login", link, 200, "half")
	var session struct{ Half string }
	json.Unmarshal(w.Body.Bytes(), &session)
	c := w.Result().Cookies()[0]
	if !c.HttpOnly || !c.Secure || c.SameSite != http.SameSiteStrictMode || c.MaxAge < 290 {
		b.t.Errorf("the cookie is %v", c)
	}
	return b.with("Cookie", c.Name+"="+c.Value).with("Relevo-Session", session.Half)
}

// TestWebSessions: a link works once and for ten minutes, and its session may do what its role allows until
// it ends.
func TestWebSessions(t *testing.T) {
	run(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		w.LengthenLease()
		w.Found()
		w.Ready("n1", 1)
		const pause = `{"verb":"pause","why":"dusting","by":"root"}`
		v3 := w.Host("v3")
		stranger := newTab(t, v3)
		link, late := stranger.link(v3, "kitchen", api.Viewer), stranger.link(v3, "late", api.Admin)
		viewer, operator := stranger.login(link), stranger.login(stranger.link(v3, "desk", api.Operator))
		stranger.want("login", link, 410, "used already")
		reloaded := stranger.link(v3, "phone", api.Viewer)
		phone := stranger.with("Relevo-Browser", "made up by the phone")
		phone.login(reloaded)
		stranger.with("Relevo-Browser", "another").want("login", reloaded, 410, "used already")
		phone.login(reloaded).want("status", "", 200, "")
		for _, question := range []string{"status", "members", "services", "health", "health/day", "history", "history/events", "explain?term=1", "audit"} {
			viewer.want(question, "", 200, "")
			stranger.want(question, "", 401, "")
			viewer.with("Relevo-Session", "").want(question, "", 401, "") // as a service on another port of the board
		}
		for _, route := range api.Routes {
			path := strings.TrimPrefix(route.Path, "/v1/")
			if !route.ForBrowsers() {
				continue
			}
			if got := viewer.send(path, ""); got.Code != 200 && got.Code != 503 { // some need Kubernetes
				t.Errorf("%s: %d %s", route.Path, got.Code, got.Body)
			}
			stranger.want(path, "", 401, "")
		}
		viewer.want("notifications", "", 200, `"targets":[]`)
		viewer.want("health/day", "", 200, `"n2":{"temperature_celsius":[`)
		viewer.want("do", pause, 403, "needs the role operator")
		operator.with("Sec-Fetch-Site", "same-site").want("do", pause, 403, "cross-origin")
		operator.want("do", strings.Repeat(" ", 5000)+pause, 413, "")
		operator.want("access", "", 404, "")
		operator.want("do", pause, 200, "paused")
		time.Sleep(time.Second)
		viewer.want("audit", "", 200, `"by":"desk`)

		viewer.want("logout", "{}", 200, "kitchen is refused")
		time.Sleep(time.Second)
		viewer.want("status", "", 403, "revoked")
		for range 100 {
			stranger.send("login", link)
		}
		stranger.want("login", link, 429, "")
		operator.want("status", "", 200, "")

		time.Sleep(api.LoginLasts)
		operator.want("status", "", 401, "")
		stranger.want("login", late, 410, "ten minutes")
	})
}

func TestSecondLoginRevokesTheFirst(t *testing.T) {
	founded(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		w.Ready("n1", 1)
		v3 := w.Host("v3")
		b := newTab(t, v3)
		first := b.login(b.link(v3, "kitchen", api.Viewer))
		first.want("login", `{"code":"unknown"}`, 410, "")
		first.want("status", "", 200, "")
		second := first.login(b.link(v3, "desk", api.Operator))
		w.Until(time.Minute, "only the second credential is left", func() bool {
			list, err := v3.Agent.Ops.AccessList(t.Context())
			return err == nil && len(list.Access) == 1 && list.Access[0].Name == "desk"
		})
		second.want("status", "", 200, "")
	})
}

// TestWebElsewhere: a session goes on with another agent, without a quorum, and at the page of another board.
func TestWebElsewhere(t *testing.T) {
	founded(t, "n1 n2 v3+ m4+", func(t *testing.T, w *testcluster.World) {
		w.Ready("n1", 1)
		m4 := w.Host("m4") // has no vote
		b := newTab(t, m4)
		b = b.login(b.link(m4, "kitchen", api.Viewer))
		b.want("status", "", 200, `"node":"m4","version"`)
		other := tab{t, newTab(t, w.Host("n2")).page, b.header}
		other.want("status", "", 200, `"node":"n2","version"`)
		w.Host("n2").Crash()
		w.Host("n1").Crash()
		other.send("status", "") // may find the connection dead
		other.want("status", "", 200, `"node":"v3","version"`)
		w.Host("v3").Crash()
		time.Sleep(time.Minute)
		b.want("status", "", 200, `"node":"m4","version"`)
		m4.Crash()
		w.Host("n2").Boot() // the first after a power cut does not trust its log at once
		other.send("status", "")
		other.want("status", "", 503, "does not know it yet")
	})
}

// TestWebLoginAgain: a link is not used up while the voters cannot agree on its access.
func TestWebLoginAgain(t *testing.T) {
	founded(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		b := newTab(t, w.Host("v3"))
		link := b.link(w.Host("v3"), "kitchen", api.Viewer)
		w.Host("n1").Crash()
		w.Host("n2").Crash()
		time.Sleep(10 * time.Second)
		b.want("login", link, 503, "kitchen")
		w.Host("n1").Boot()
		w.Host("n2").Boot()
		w.Until(time.Minute, "the link works", func() bool { return b.send("login", link).Code == 200 })
	})
}
