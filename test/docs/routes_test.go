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

// mountedStreams finds the calls that mount a stream.
func mountedStreams(t *testing.T) (paths []string) {
	constants := map[string]string{}
	for _, m := range pathConstant.FindAllStringSubmatch(sourceOf(t, "agent/api/*.go"), -1) {
		constants[m[1]] = m[2]
	}
	mount := regexp.MustCompile(`(?:mux\.Stream\(|\.Offer\(mux, )(?:"?(/[\w/]+)"|(?:api\.P|p)ath(\w+))`)
	for _, m := range mount.FindAllStringSubmatch(sourceOf(t, "agent/*.go"), -1) {
		paths = append(paths, cmp.Or(m[1], constants["Path"+m[2]], constants["path"+m[2]]))
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

func routeReference(t *testing.T, m *markdown) {
	m.line("# HTTP API\n\nThe command line and the web UI are clients of this API. JSON fields are added, and never renamed.")
	m.table("listener", "authentication", "routes")
	m.row("the Unix socket", "the local user's [role](../security.md)", "`/v1/…`, `/metrics`")
	m.row("the peer port, with TLS", "a credential from `relevo access create`, which only the command line reads", "the same, without streams")
	m.row("TCP, `http.listen`", "none", "`/metrics`, `/healthz`, `/readyz`")
	m.line("\n```sh\nsudo curl --unix-socket /run/relevo/relevo.sock http://relevo/v1/status")
	m.line(`sudo curl --unix-socket /run/relevo/relevo.sock http://relevo/v1/do -d '{"verb": "switchover", "to": "pi2", "dry_run": true}'`)
	m.line("```\n\nThe answer to a verb has `\"unchanged\": true` if all was as requested already. An error is `{\"error\": \"…\"}` with the status 400 (malformed), 403 (not permitted), 409 (refused in this state) or 503 (unavailable).")

	m.line("\n## Routes\n\nFor the `--action` of a credential, the name of a route is the first word of its path after `/v1`, and that of a verb is the verb. `status` is always allowed.")
	m.table("route", "lowest role", "purpose")
	only := map[api.Listener]string{api.SocketOnly: ". Socket only", api.TCPOnly: ". TCP listener only"}
	for _, r := range api.Routes {
		m.row(code(r.Method+" "+r.Path), cmp.Or(roleExceptions[r.Path], string(api.LowestRole(r.Action()))), r.What+only[r.Listener])
	}
	verbReference(t, m)

	m.line("\n## Streams\n\nThese POST routes carry bulk data for relevo's own commands, and are not meant for other clients. They need root on the socket.")
	m.line("An error after the response has begun is in the trailer `%s`.\n", api.ErrorTrailer)
	for _, path := range mountedStreams(t) {
		m.line("- `%s`", path)
	}
}

func verbReference(t *testing.T, m *markdown) {
	m.line("\n## Verbs\n\n`--force` stands for `\"force\": true`, which always needs an admin. A credential that is limited by `--node` must cover the host that answers, and a verb's scope.")
	verbs := map[string]bool{}
	for _, match := range verbConstant.FindAllStringSubmatch(sourceOf(t, "agent/api/*.go"), -1) {
		verbs[match[1]] = true
	}
	byScope := map[api.Scope][]api.Rule{}
	for _, r := range api.Rules {
		if verbs[strings.TrimSuffix(r.Action, " --force")] {
			byScope[r.Scope] = append(byScope[r.Scope], r)
		}
	}
	scopes := map[api.Scope]string{api.ScopeTarget: "the host in `to`", api.ScopeCluster: "all hosts", api.ScopeNewHost: "the joining host"}
	for _, scope := range slices.Sorted(maps.Keys(byScope)) {
		m.line("\n### Scope: %s", scopes[scope])
		m.table("verb", "lowest role", "dry run", "purpose")
		for _, r := range byScope[scope] {
			dryRun := ""
			if r.DryRun {
				dryRun = "yes"
			}
			m.row(code(r.Action), string(r.Role), dryRun, r.What)
		}
	}
}
