package server

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// TestEvents checks that changes are reported with their outcome, and questions are not.
func TestEvents(t *testing.T) {
	var got []string
	s := &Server{cfg: Config{Source: &fake{}, Event: func(e api.Event) {
		got = append(got, strings.Join([]string{e.Who.Name, e.Action, e.Target, e.Outcome, e.Why}, "|"))
	}}}
	for _, c := range []struct {
		role                     api.AccessRole
		method, path, body, want string
	}{
		{api.Operator, "GET", "/v1/status", "", ""},
		{api.Operator, "POST", "/v1/do", `{"verb":"step-down","to":"n2","why":"rehearsal"}`, "ann|step-down|n2|done|rehearsal"},
		{api.Operator, "POST", "/v1/do", `{"verb":"pause","why":"refuse"}`, "ann|pause||refused|nobody is ready to take over"},
		{api.Operator, "POST", "/v1/do", `{"verb":"switchover","to":"n2","dry_run":true}`, ""},
		{api.Admin, "POST", "/v1/do", `{"verb":"leave","dry_run":true}`, ""},
		{api.Admin, "POST", "/v1/do", `{"verb":"rotate","to":"ca","dry_run":true}`, `ann|rotate|ca|refused|"rotate" cannot be tried without carrying it out, so nothing was done: it has no dry run`},
		{api.Admin, "POST", "/v1/do", `{"verb":"step-down","force":true,"dry_run":true}`, `ann|step-down --force||refused|"step-down --force" cannot be tried without carrying it out, so nothing was done: it has no dry run`},
		{api.Viewer, "POST", "/v1/do", `{"verb":"switchover","to":"n2","dry_run":true}`, `ann|switchover||denied|"switchover" needs the role operator, and ann has viewer: use sudo, or join the group once with ` + "`" + `sudo adduser $USER relevo` + "`" + ` and log in again`},
		{api.Admin, "POST", "/v1/do", `{"verb":"remove","to":"n3","by":"bob"}`, "bob|remove|n3|done|"},
		{api.Viewer, "POST", "/v1/do", `{"verb":"remove","to":"n3","by":"bob"}`, `ann|remove||denied|"remove" needs the role admin, and ann has viewer: use sudo`},
		{api.Admin, "POST", "/v1/burn", "", "ann|burn create||refused|"},
		{api.Viewer, "POST", "/v1/burn", "", `ann|burn||denied|"burn" needs the role admin, and ann has viewer: use sudo`},
	} {
		got = nil
		h := s.guard(s.routes(), func(*http.Request) api.Who { return api.Who{Name: "ann", Role: c.role} })
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(c.method, c.path, strings.NewReader(c.body)))
		if strings.Join(got, "\n") != c.want {
			t.Errorf("%s %s: told %q, want %q", c.method, c.path, got, c.want)
		}
	}
}
