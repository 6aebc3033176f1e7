package server

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/api"
)

// rank states the order of the roles independently of package api.
var rank = map[api.AccessRole]int{api.NoAccess: 0, api.StatusOnly: 1, api.Viewer: 2, api.Operator: 3, api.Admin: 4}

// requests returns one request for each row of the table, and some that are in no row.
func requests() map[string]*http.Request {
	out := map[string]*http.Request{}
	for _, r := range api.Rules {
		verb, _, force := strings.Cut(r.Action, " --force")
		switch {
		case slices.Contains([]string{"status", "members", "services", "health", "history", "explain"}, verb):
			out[r.Action] = httptest.NewRequest(http.MethodGet, "/v1/"+verb, nil)
		case verb == "metrics":
			out[r.Action] = httptest.NewRequest(http.MethodGet, "/metrics", nil)
		case verb == "access" || verb == "audit" || verb == "doctor":
			out[r.Action] = httptest.NewRequest(http.MethodGet, "/v1/"+verb, nil) // guard refuses it even if it has no handler
		default:
			b, _ := json.Marshal(api.Order{Verb: api.Verb(verb), Force: force})
			out[r.Action] = httptest.NewRequest(http.MethodPost, "/v1/do", strings.NewReader(string(b)))
		}
	}
	out["a verb of tomorrow"] = httptest.NewRequest(http.MethodPost, "/v1/do", strings.NewReader(`{"verb":"burn"}`))
	out["a path of tomorrow"] = httptest.NewRequest(http.MethodPost, "/v1/burn", nil)
	out["a question that changes something"] = httptest.NewRequest(http.MethodPost, "/v1/status", nil)
	return out
}

// TestEveryRole checks that each role may do exactly what the table says, and that refusals are
// reported.
func TestEveryRole(t *testing.T) {
	for role := range rank {
		for action := range requests() {
			var denials []string
			s := &Server{cfg: Config{Source: &fake{}, Event: func(e api.Event) {
				if e.Outcome == api.Denied {
					denials = append(denials, e.Who.Name+" "+e.Action)
				}
			}}}
			h := s.guard(s.routes(), func(*http.Request) api.Who { return api.Who{Name: "ann", Role: role} })
			w := httptest.NewRecorder()
			h.ServeHTTP(w, requests()[action])
			may := rank[role] >= rank[api.LowestRole(action)]
			if denied := w.Code == http.StatusForbidden; denied == may {
				t.Errorf("%s as %s: %d %s", action, role, w.Code, w.Body)
			}
			if may != (len(denials) == 0) {
				t.Errorf("%s as %s: told %v", action, role, denials)
			}
		}
	}
}

// TestLocalRoles checks the roles that follow from a client's user and groups.
func TestLocalRoles(t *testing.T) {
	s := &Server{cfg: Config{Group: "root", Others: api.StatusOnly}} // every host has gid 0
	for _, c := range []struct {
		caller *process
		want   api.AccessRole
	}{
		{&process{UID: 0}, api.Admin},
		{&process{UID: uint32(os.Geteuid()), GID: 4711}, api.Admin},
		{&process{UID: 4711, GID: 0}, api.Operator},
		{&process{UID: 4711, GID: 4711, Groups: []uint32{1, 0}}, api.Operator},
		{&process{UID: 4711, GID: 4711, Groups: []uint32{1}}, api.StatusOnly},
		{nil, api.NoAccess},
	} {
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		if c.caller != nil {
			r = r.WithContext(contextWithProcess(r.Context(), *c.caller))
		}
		if got := s.localCaller(r); got.Role != c.want {
			t.Errorf("%+v is %q, want %s", c.caller, got.Role, c.want)
		}
	}
}

// TestBy checks that only an admin on the socket can name another person.
func TestBy(t *testing.T) {
	s := &Server{cfg: Config{Source: &fake{}}}
	for _, c := range []struct {
		who  api.Who
		want string
	}{
		{api.Who{Name: "root", Role: api.Admin}, "by=eve"},
		{api.Who{Name: "ann", Role: api.Operator}, "by=ann"},
		{api.Who{Name: "laptop", From: "10.77.0.9", Role: api.Admin, Remote: true}, "by=laptop from 10.77.0.9"},
	} {
		w := httptest.NewRecorder()
		s.guard(s.routes(), func(*http.Request) api.Who { return c.who }).ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/v1/do", strings.NewReader(`{"verb":"pause","by":"eve"}`)))
		if !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%+v: %s", c.who, w.Body)
		}
	}
}

// TestOrigin checks that a web page cannot use the rights of the person in front of the
// browser.
func TestOrigin(t *testing.T) {
	s := &Server{cfg: Config{Source: &fake{}}}
	r := httptest.NewRequest(http.MethodPost, "/v1/do", strings.NewReader(`{"verb":"pause"}`))
	r.Header.Set("Origin", "https://example.org")
	w := httptest.NewRecorder()
	s.guard(s.routes(), func(*http.Request) api.Who { return api.Who{Name: "root", Role: api.Admin} }).ServeHTTP(w, r)
	if w.Code != http.StatusForbidden {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// TestPolicies checks accesses that are limited to nodes and actions.
func TestPolicies(t *testing.T) {
	for _, c := range []struct {
		who    api.Who
		action string
		to     string
		why    string // "" = allowed
	}{
		{api.Who{Role: api.Operator, Nodes: []string{"n1"}}, "pause", "", ""},
		{api.Who{Role: api.Operator, Nodes: []string{"n2"}}, "pause", "", "limited to n2"},
		{api.Who{Role: api.Operator, Nodes: []string{"n1"}}, "step-down", "n2", "concerns n2"},
		{api.Who{Role: api.Operator, Nodes: []string{"n1", "n2"}}, "step-down", "n2", ""},
		{api.Who{Role: api.Operator, Actions: []string{"pause", "resume"}}, "pause", "", ""},
		{api.Who{Role: api.Operator, Actions: []string{"pause", "resume"}}, "status", "", ""},
		{api.Who{Role: api.Operator, Actions: []string{"pause"}}, "resume", "", "not among the actions"},
		{api.Who{Role: api.Viewer, Actions: []string{"pause"}}, "pause", "", "needs the role operator"},
	} {
		err := c.who.May(c.action, "n1", c.to)
		if (err == nil) != (c.why == "") || err != nil && !strings.Contains(err.Error(), c.why) {
			t.Errorf("%+v %s %s: %v", c.who, c.action, c.to, err)
		}
	}
}

// TestLimitedGive checks that a limited access cannot give more than it has, neither with
// another access nor with a token, and that each refusal is reported once.
func TestLimitedGive(t *testing.T) {
	all := api.Who{Name: "ann", Role: api.Admin}
	node, action := all, all
	node.Nodes, action.Actions = []string{"n1", "n2"}, []string{"access", "pause"}
	for _, c := range []struct {
		who        api.Who
		path, body string
		code       int
	}{
		{all, "/v1/access", `{"name":"x","role":"admin"}`, 200},
		{node, "/v1/access", `{"name":"x","role":"viewer"}`, 403},
		{node, "/v1/access", `{"name":"x","role":"viewer","nodes":["n1","n3"]}`, 403},
		{node, "/v1/access", `{"name":"x","role":"admin","nodes":["n2"]}`, 200},
		{action, "/v1/access", `{"name":"x","role":"admin"}`, 403},
		{action, "/v1/access", `{"name":"x","role":"admin","actions":["access","remove"]}`, 403},
		{action, "/v1/access", `{"name":"x","role":"admin","actions":["pause"]}`, 200},
		{all, "/v1/do", `{"verb":"token-create"}`, 200},
		{node, "/v1/do", `{"verb":"token-create"}`, 403},
		{node, "/v1/do", `{"verb":"token-create","token":{"uses":9}}`, 403},
		{node, "/v1/do", `{"verb":"token-create","token":{"node":"n3"}}`, 403},
		{node, "/v1/do", `{"verb":"token-create","token":{"node":"n2"}}`, 200},
		{action, "/v1/do", `{"verb":"token-create"}`, 403},
	} {
		var told []string
		s := &Server{cfg: Config{Node: "n1", Source: &fake{}, Grants: generous{}, Event: func(e api.Event) { told = append(told, e.Outcome) }}}
		w := httptest.NewRecorder()
		s.guard(s.routes(), func(*http.Request) api.Who { return c.who }).ServeHTTP(w, httptest.NewRequest(http.MethodPost, c.path, strings.NewReader(c.body)))
		want := map[int]string{200: api.Carried, 403: api.Denied}[c.code]
		if w.Code != c.code || len(told) != 1 || told[0] != want {
			t.Errorf("limited to %v%v, %s %s: %d %s, told %v", c.who.Nodes, c.who.Actions, c.path, c.body, w.Code, w.Body, told)
		}
	}
}

// generous creates every access.
type generous struct{ api.Grants }

func (generous) AccessCreate(context.Context, api.AccessRequest) (api.AccessCreated, error) {
	return api.AccessCreated{}, nil
}

// TestPeerGroups compares the groups of this process with what the kernel reports for its
// socket.
func TestPeerGroups(t *testing.T) {
	path := filepath.Join(shortDir(t), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	raw, err := c.(*net.UnixConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var got []uint32
	raw.Control(func(fd uintptr) { got = peerGroups(fd) })
	want, err := unix.Getgroups()
	if err != nil {
		t.Fatal(err)
	}
	if len(got) != len(want) {
		t.Fatalf("%v, want %v", got, want)
	}
	for i := range want {
		if int(got[i]) != want[i] {
			t.Fatalf("%v, want %v", got, want)
		}
	}
}
