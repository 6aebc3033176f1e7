package server

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// called records what requests made the agent do, by the actions of the table.
type called struct {
	fake
	actions []string
}

func (c *called) Do(ctx context.Context, o api.Order) (api.Done, error) {
	c.actions = append(c.actions, o.Action())
	return c.fake.Do(ctx, o)
}

func (c *called) Tokens(context.Context) (api.Tokens, error) {
	c.actions = append(c.actions, "tokens")
	return api.Tokens{}, nil
}

func (c *called) History(ctx context.Context) (api.History, error) {
	c.actions = append(c.actions, "history")
	return c.fake.History(ctx)
}

func (c *called) AccessList(context.Context) (api.AccessList, error) {
	c.actions = append(c.actions, "access")
	return api.AccessList{}, nil
}

func (c *called) AccessCreate(context.Context, api.AccessRequest) (api.AccessCreated, error) {
	c.actions = append(c.actions, "access")
	return api.AccessCreated{}, nil
}

func (c *called) AccessRevoke(context.Context, string) (api.Done, error) {
	c.actions = append(c.actions, "access")
	return api.Done{}, nil
}

func (c *called) Granted(string, string) (api.Access, error) { return api.Access{}, nil }

// FuzzRequest checks that no request, however it is written, gets more than the table of roles
// allows; that the read-only listener only reads, and only answers under the host's own names;
// and that every JSON answer is valid.
func FuzzRequest(f *testing.F) {
	for i := range uint8(5) {
		f.Add("POST", "/v1/do", "", "", `{"verb":"resume","force":true}`, i)
		f.Add("POST", "//v1/do", "", "", `{"verb":"pause"}`, i)
		f.Add("POST", "/v1/do", "", "", `{"verb":"status"}`, i)
		f.Add("POST", "/v1/status/../do", "", "", `{"verb":"pause","to":"n9"}`, i)
		f.Add("GET", "/v1/history?x=1", "", "", "", i)
		f.Add("GET", "/v1/status%2f..%2ftokens", "", "", "", i)
		f.Add("POST", "/v1/access/revoke", "", "", `{"name":"x"}`, i)
		f.Add("POST", "/v1/access", "", "", `{"name":"x","role":"admin"}`, i)
		f.Add("HEAD", "/v1/tokens", "", "", "", i)
		f.Add("GET", "/v1/explain?term=99", "", "", "", i)
		f.Add("GET", "/metrics", "evil.example", "http://evil.example", "", i)
		f.Add("GET", "/readyz", "n1.local:80", "http://n1.local:80", "", i)
		f.Add("GET", "/v1/explain?term=-1", "[::1]:80", "", "\x00", i)
	}
	hostname, _ := os.Hostname()
	ownLabel, _, _ := strings.Cut(strings.ToLower(hostname), ".")
	roles := []api.AccessRole{api.NoAccess, api.StatusOnly, api.Viewer, api.Operator, api.Admin}
	f.Fuzz(func(t *testing.T, method, target, host, origin, body string, role uint8) {
		r, err := http.NewRequest(method, "http://relevo"+target, strings.NewReader(body))
		if err != nil || r.URL.Host != "relevo" {
			return
		}
		if r.Host = "n1"; host != "" {
			r.Host = host
		}
		if origin != "" {
			r.Header.Set("Origin", origin)
		}
		who := api.Who{Name: "ann", Role: roles[int(role)%len(roles)]}
		src := &called{}
		s := &Server{cfg: Config{Node: "n1", Source: src, Grants: src}}
		answered := func(h http.Handler) *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r.Clone(t.Context()))
			if strings.HasPrefix(w.Header().Get("Content-Type"), "application/json") && !json.Valid(w.Body.Bytes()) {
				t.Fatalf("%q", w.Body)
			}
			if w.Code >= 500 && w.Code != http.StatusServiceUnavailable && w.Code != http.StatusNotImplemented {
				t.Fatalf("%d %q", w.Code, w.Body)
			}
			return w
		}
		answered(bounded(s.guard(s.routes(), func(*http.Request) api.Who { return who })))
		for _, action := range src.actions {
			if rank[who.Role] < rank[api.LowestRole(action)] || origin != "" {
				t.Fatalf("%s did %q by %s %s %q", who.Role, action, method, target, body)
			}
			if r.URL.Path == pathDo && rank[who.Role] < rank[api.Operator] {
				t.Fatalf("%s gave the order %q", who.Role, body)
			}
		}

		src.actions = nil
		r.Body = http.NoBody
		w := answered(s.tcpHandler())
		if len(src.actions) > 0 {
			t.Fatalf("%v by %s %s over TCP", src.actions, method, target)
		}
		if w.Code != http.StatusOK {
			return
		}
		name := strings.ToLower(strings.TrimSuffix(r.URL.Hostname(), "."))
		if h, err := http.NewRequest("GET", "http://"+r.Host, nil); err == nil {
			name = strings.ToLower(strings.TrimSuffix(h.URL.Hostname(), "."))
		}
		_, noIP := netip.ParseAddr(name)
		label, _, _ := strings.Cut(name, ".") // TestOwnHost covers the domains, which depend on the machine
		if noIP != nil && !slices.Contains([]string{"n1", ownLabel, "localhost"}, label) || method != "GET" && method != "HEAD" && method != "" {
			t.Fatalf("%s %s is answered to who asks for %q", method, target, r.Host)
		}
	})
}
