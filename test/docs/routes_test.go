package docs

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// purposes describes each route that the code mounts. The texts are here so that they are not in the binary.
var purposes = map[string]string{
	"GET /healthz":             "200 while the agent is alive, else 503. TCP listener only",
	"GET /readyz":              "200 when the agent has found its cluster, else 503. TCP listener only",
	"GET /metrics":             "[Prometheus metrics](../metrics.md). The TCP listener serves them without a role",
	"GET /v1/access":           "the credentials for remote access",
	"POST /v1/access":          "creates a credential",
	"POST /v1/access/revoke":   "revokes a credential",
	"POST /v1/access/logout":   "revokes the caller's own credential",
	"GET /v1/volumes":          "local volumes and protected namespaces",
	"GET /v1/apps":             "available and installed applications",
	"GET /v1/audit":            "the audit log of all members",
	"GET /v1/backups":          "the backups and schedules of all members",
	"POST /v1/do":              "runs a [verb](#verbs)",
	"GET /v1/doctor":           "has the other members check this host",
	"GET /v1/notifications":    "notification targets, without their secrets",
	"GET /v1/domains":          "peered clusters",
	"GET /v1/explain":          "why the master was chosen, and what a failover would do; `?term=N` for an earlier term",
	"GET /v1/health":           "measurements and conditions of all hosts",
	"GET /v1/health/day":       "measurements of the last day",
	"GET /v1/history":          "changes of master",
	"GET /v1/history/events":   "recent outages and recoveries",
	"GET /v1/job":              "progress of a deployment or an update",
	"GET /v1/members":          "the members",
	"GET /v1/rotation":         "progress of a key rotation",
	"GET /v1/services":         "the cluster's services; `?browse` for those of other devices on the LAN",
	"GET /v1/status":           "master, standbys, quorum and [problems](problems.md)",
	"GET /v1/tokens":           "join tokens",
	"GET /v1/web":              "what the web UI needs to start. Socket only, also for the user `relevo-web`",
	"POST /v1/web/certificate": "issues the web UI's certificate. Socket only, also for the user `relevo-web`",
	"POST /v1/web/session":     "exchanges a login code for a credential. Socket only, also for the user `relevo-web`",
	"POST /v1/web/login":       "creates a login code. Socket only",
}

// roleExceptions has the routes whose role does not follow from the first word of the path.
var roleExceptions = map[string]string{"/healthz": "none", "/readyz": "none", "/v1/do": "by verb", "/v1/access/logout": "viewer"}

var (
	pathConstant = regexp.MustCompile(`(\w+) += "(/v1/[^"]+)"`)
	verbConstant = regexp.MustCompile(`\sVerb += "([^"]+)"`)
)

func sourceOf(t *testing.T, pattern string) string {
	var all strings.Builder
	for _, path := range trackedFiles(t, pattern) {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		text, _ := os.ReadFile(filepath.Join(root, path)) // it may be removed, and not yet committed
		all.Write(text)
	}
	return all.String()
}

// mountedRoutes finds the calls that mount a route of the API. Its keys are "GET", "POST" and "stream".
func mountedRoutes(t *testing.T) map[string][]string {
	constants := map[string]string{}
	for _, m := range pathConstant.FindAllStringSubmatch(sourceOf(t, "agent/api/*.go"), -1) {
		constants[m[1]] = m[2]
	}
	const argument = `(?:"?(/[\w/]+)"|(?:api\.P|p)ath(\w+))`
	server, agent := sourceOf(t, "agent/api/server/*.go"), sourceOf(t, "agent/*.go")
	routes := map[string][]string{}
	for _, mount := range []struct{ kind, source, call string }{
		{"GET", server, `handleGet\(mux, `},
		{"GET", server, `HandleFunc\("GET (?:"\+)?`},
		{"GET", agent, `server\.Answer\(`},
		{"POST", server, `handlePost\(mux, `},
		{"POST", server, `HandleFunc\("POST (?:"\+)?`},
		{"stream", agent, `mux\.Stream\(`},
		{"stream", agent, `\.Offer\(mux, `},
	} {
		for _, m := range regexp.MustCompile(mount.call+argument).FindAllStringSubmatch(mount.source, -1) {
			routes[mount.kind] = append(routes[mount.kind], cmp.Or(m[1], constants["Path"+m[2]], constants["path"+m[2]]))
		}
		slices.Sort(routes[mount.kind])
		routes[mount.kind] = slices.Compact(routes[mount.kind])
	}
	return routes
}

func routeReference(t *testing.T, m *markdown) {
	m.line("# HTTP API\n\nThe command line and the web UI are clients of this API. JSON fields are added, and never renamed.")
	m.table("listener", "authentication", "routes")
	m.row("the Unix socket", "the local user's [role](../security.md)", "`/v1/…`, `/metrics`")
	m.row("the peer port, with TLS", "a client certificate from `relevo access create`", "the same, without streams")
	m.row("TCP, `http.listen`", "none", "`/metrics`, `/healthz`, `/readyz`")
	m.line("\n```sh\nsudo curl --unix-socket /run/relevo/relevo.sock http://relevo/v1/status")
	m.line(`sudo curl --unix-socket /run/relevo/relevo.sock http://relevo/v1/do -d '{"verb": "switchover", "to": "pi2", "dry_run": true}'`)
	m.line("```\n\nAn error is `{\"error\": \"…\"}` with the status 400 (malformed), 403 (not permitted), 409 (refused in this state) or 503 (unavailable).")

	m.line("\n## Routes")
	m.table("route", "lowest role", "purpose")
	routes, unused := mountedRoutes(t), maps.Clone(purposes)
	for _, method := range []string{"GET", "POST"} {
		for _, path := range routes[method] {
			route := method + " " + path
			if purposes[route] == "" {
				t.Errorf("%s has no description: add it to purposes", route)
			}
			delete(unused, route)
			action, _, _ := strings.Cut(strings.TrimPrefix(path, "/v1")[1:], "/")
			m.row(code(route), cmp.Or(roleExceptions[path], string(api.LowestRole(action))), purposes[route])
		}
	}
	for route := range unused {
		t.Errorf("%s is described, and not mounted", route)
	}
	verbReference(t, m)

	m.line("\n## Streams\n\nThese carry bulk data for relevo's own commands, and are not meant for other clients. They need root on the socket.")
	m.line("An error after the response has begun is in the trailer `%s`.\n", api.ErrorTrailer)
	for _, path := range routes["stream"] {
		m.line("- `POST %s`", path)
	}
}

func verbReference(t *testing.T, m *markdown) {
	m.line("\n## Verbs\n\n`--force` stands for `\"force\": true`, which always needs an admin. A credential that is limited to some hosts must cover the scope.")
	m.table("verb", "lowest role", "dry run", "scope", "purpose")
	verbs := map[string]bool{}
	for _, match := range verbConstant.FindAllStringSubmatch(sourceOf(t, "agent/api/*.go"), -1) {
		verbs[match[1]] = true
	}
	scopes := map[api.Scope]string{api.ScopeTarget: "the host in `to`", api.ScopeCluster: "all hosts", api.ScopeNewHost: "the joining host"}
	yesNo := map[bool]string{true: "yes", false: "no"}
	for _, r := range api.Rules {
		if verbs[strings.TrimSuffix(r.Action, " --force")] {
			m.row(code(r.Action), string(r.Role), yesNo[r.DryRun], scopes[r.Scope], r.What)
		}
	}
}
