package server

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// guard passes a request to h if its sender may make it. handleOrders checks orders itself,
// because their verb is in the body.
func (s *Server) guard(h http.Handler, identify func(*http.Request) api.Who) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		caller := identify(r)
		if r.Header.Get("Origin") != "" {
			writeError(w, http.StatusForbidden, "requests from web pages are refused: use the relevo command")
			return
		}
		logout := r.URL.Path == pathLogout && caller.Remote && caller.Role.Includes(api.Viewer)
		if r.URL.Path != pathDo && !logout {
			if err := caller.May(actionOf(r), s.cfg.Node); err != nil {
				s.deny(w, caller, actionOf(r), err)
				return
			}
		}
		s.serveAudited(h, w, r.WithContext(api.WithWho(r.Context(), caller)), caller)
	})
}

// actionOf returns the action of a request for [api.Rules]: the first word of its path after the
// version. A POST to the path of a mere question is another action, which the table does not
// allow.
func actionOf(r *http.Request) string {
	word := api.Route{Path: r.URL.Path}.Action()
	if r.Method != http.MethodGet && r.Method != http.MethodHead && api.LowestRole(word) != api.Admin {
		return r.Method + " " + word
	}
	return word
}

// changeOf returns the name of a changing request in the audit: its path without the version,
// such as "access revoke". A path of one word makes something new and gets "create".
func changeOf(r *http.Request) string {
	words := strings.ReplaceAll(strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/v1"), "/"), "/", " ")
	if words != "" && !strings.Contains(words, " ") {
		words += " create"
	}
	return words
}

// deny refuses a request and reports that.
func (s *Server) deny(w http.ResponseWriter, caller api.Who, action string, err error) {
	if errors.Is(err, api.ErrUnchecked) { // a page keeps its session then
		writeError(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	s.report(api.Event{Who: caller, Action: action, Outcome: api.Denied, Why: err.Error()})
	writeError(w, http.StatusForbidden, err.Error())
}

// localCaller identifies a client of the socket by what the kernel knows about its process.
func (s *Server) localCaller(r *http.Request) api.Who {
	c, ok := processOf(r.Context())
	if !ok {
		return api.Who{Name: "an unknown user", From: "the socket", Role: api.NoAccess}
	}
	w := api.Who{Name: userName(c.UID), From: fmt.Sprintf("the socket, uid %d", c.UID), Role: s.cfg.Others}
	switch gid, known := groupOf(s.cfg.Group); {
	case c.UID == 0, c.UID == uint32(os.Geteuid()): // both could stop the agent and read its keys anyway
		w.Role = api.Admin
	case w.Name == api.PageUser:
		w.Role = api.NoAccess
	case known && (c.GID == gid || slices.Contains(c.Groups, gid)):
		w.Role = api.Operator
	}
	return w
}

func userName(uid uint32) string {
	id := strconv.Itoa(int(uid))
	if u, err := user.LookupId(id); err == nil {
		return u.Username
	}
	return "uid " + id
}

func groupOf(name string) (gid uint32, ok bool) {
	if name == "" {
		return 0, false
	}
	g, err := user.LookupGroup(name)
	if err != nil {
		return 0, false
	}
	n, err := strconv.ParseUint(g.Gid, 10, 32)
	return uint32(n), err == nil
}
