package api

import (
	"net/http"
	"slices"
	"strings"
)

// Route is a request of the HTTP API.
type Route struct {
	Method, Path string
	Listener     Listener
	What         string // for the reference
}

// PathStacks is the route at which root on the agent's host reads the stacks of its goroutines.
const PathStacks = "/v1/stacks"

// Listener tells where a route is served.
type Listener int

// The listeners.
const (
	WithRole   Listener = iota // the socket, and the peer port for a credential
	SocketOnly                 // for the web UI's own process, and for a local admin
	TCPOnly                    // without authentication
)

// Routes is the table of the HTTP API, apart from its streams. The server mounts nothing else, the web UI forwards
// those that [Route.ForBrowsers] names, and the reference is generated from it.
var Routes = []Route{
	{http.MethodGet, "/healthz", TCPOnly, "200 while the agent is alive, else 503"},
	{http.MethodGet, "/metrics", WithRole, "[Prometheus metrics](metrics.md). The TCP listener serves them without a role"},
	{http.MethodGet, "/readyz", TCPOnly, "200 when the agent has found its cluster, else 503"},
	{http.MethodGet, "/v1/access", WithRole, "the credentials for remote access"},
	{http.MethodGet, PathApps, WithRole, "available and installed applications"},
	{http.MethodGet, "/v1/audit", WithRole, "the audit log of all members"},
	{http.MethodGet, PathBackups, WithRole, "the backups and schedules of all members"},
	{http.MethodGet, PathSettings, WithRole, "the configuration that the agent runs with"},
	{http.MethodGet, "/v1/doctor", WithRole, "has the other members check this host; with `?stream`, several such answers follow each other, one on a line, as findings become known"},
	{http.MethodGet, PathDomains, WithRole, "peered clusters"},
	{http.MethodGet, "/v1/explain", WithRole, "why the master was chosen, and what a failover would do; `?term=N` for an earlier term"},
	{http.MethodGet, "/v1/health", WithRole, "measurements and conditions of all hosts"},
	{http.MethodGet, "/v1/health/day", WithRole, "measurements of the last day"},
	{http.MethodGet, "/v1/history", WithRole, "changes of master"},
	{http.MethodGet, PathEvents, WithRole, "recent outages and recoveries"},
	{http.MethodGet, PathJob, WithRole, "progress of a deployment or an update"},
	{http.MethodGet, "/v1/members", WithRole, "the members"},
	{http.MethodGet, PathNotifications, WithRole, "notification targets, without their secrets"},
	{http.MethodGet, PathPods, WithRole, "the names of the pods on each host"},
	{http.MethodGet, "/v1/rotation", WithRole, "progress of a key rotation"},
	{http.MethodGet, "/v1/services", WithRole, "the cluster's services; `?browse` for those of other devices on the LAN"},
	{http.MethodGet, PathStacks, SocketOnly, "the stacks of the agent's goroutines, as text"},
	{http.MethodGet, "/v1/status", WithRole, "master, standbys, quorum and [problems](problems.md)"},
	{http.MethodGet, "/v1/tokens", WithRole, "join tokens"},
	{http.MethodGet, PathVolumes, WithRole, "local volumes and protected namespaces"},
	{http.MethodGet, "/v1/web", SocketOnly, "what the web UI needs to start; also for the user `relevo-web`"},
	{http.MethodGet, PathWorkloads, WithRole, "which services run, and which would survive their host"},
	{http.MethodPost, "/v1/access", WithRole, "creates a credential"},
	{http.MethodPost, "/v1/access/logout", WithRole, "revokes the caller's own credential"},
	{http.MethodPost, "/v1/access/revoke", WithRole, "revokes a credential"},
	{http.MethodPost, "/v1/do", WithRole, "runs a [verb](#verbs)"},
	{http.MethodPost, "/v1/web/certificate", SocketOnly, "issues the web UI's certificate; also for the user `relevo-web`"},
	{http.MethodPost, "/v1/web/login", SocketOnly, "creates a login code"},
	{http.MethodPost, "/v1/web/session", SocketOnly, "exchanges a login code for a credential; also for the user `relevo-web`"},
}

// IsRoute reports whether [Routes] has a request.
func IsRoute(method, path string) bool {
	return slices.ContainsFunc(Routes, func(r Route) bool { return r.Method == method && r.Path == path })
}

// Action returns the route's name in [Rules]: the first word of its path after the version.
func (r Route) Action() string {
	word, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(r.Path, "/v1"), "/"), "/")
	return word
}

// ForBrowsers reports whether the web UI forwards a route. It does so for all JSON that a viewer may read, so a new view
// needs no further entry.
func (r Route) ForBrowsers() bool {
	return r.Method == http.MethodGet && strings.HasPrefix(r.Path, "/v1/") && Viewer.Includes(LowestRole(r.Action()))
}
