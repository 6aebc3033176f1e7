package k3s

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// ServerFile holds the settings of the server alone, on a host that also runs `k3s agent`. The
// agent reads config.yaml, and exits at each start if that has a key which it does not know.
const ServerFile = "/etc/rancher/k3s/server.yaml"

// AdviseServer tells where to write a line for the server alone. s holds the server's settings on
// this host; nil = unknown.
func AdviseServer(s *Settings, line string) string {
	return "write `" + line + "` into " + serverPlace(s)
}

// AdviseMove tells where to move the settings that make `k3s agent` exit.
func AdviseMove(s *Settings) string { return "move the lines into " + serverPlace(s) }

// AdviseRemoval returns the commands that remove an unwanted server. k3s's installer starts what it
// installs, and such a server creates a cluster of its own.
func AdviseRemoval(unit, dir string) string {
	folder := filepath.Join(dir, "server")
	return "`sudo systemctl disable --now " + unit + "` and `sudo mv " + folder + " " + folder + ".old`"
}

func serverPlace(s *Settings) string {
	switch {
	case s == nil:
		return ServerFile + ", which only the k3s server reads (docs/k3s.md)"
	case s.file != ConfigFile:
		return s.file + ", which only the server reads"
	}
	return fmt.Sprintf("%s, and set %s=%[1]s in the unit of the k3s server (docs/k3s.md): `k3s agent` also reads config.yaml, and exits if that has a setting of the server", ServerFile, configVariable)
}

// AdviseNode tells where to write a line that belongs to this host, for the server and for the
// agent.
func AdviseNode(server *Settings, line string) string {
	if server == nil || server.file == ConfigFile || server.readsNodeFiles {
		return fmt.Sprintf("write `%s` into %s", line, ConfigFile)
	}
	return fmt.Sprintf("write `%s` into %s and into %s: the server reads only the second", line, ConfigFile, server.file)
}

// Strays returns the settings that make `k3s agent` exit, because only the server knows them,
// each with its place. A server has none.
func (s *Settings) Strays() []string {
	if s.command != Agent {
		return nil
	}
	var out []string
	for _, flag := range slices.Sorted(maps.Keys(s.flags)) {
		if flagKinds[flag]&serverOnly != 0 {
			out = append(out, fmt.Sprintf("%s (%s)", flag, s.From(flag)))
		}
	}
	return out
}

// Ends tells that the unit of an agent exits because of such settings; "" = it has none.
func (s *Settings) Ends(unit string) string {
	strays := s.Strays()
	if len(strays) == 0 {
		return ""
	}
	return unit + " exits at every start: `k3s agent` does not know " + strings.Join(strays, ", ")
}

// Dir returns the directory in which the process keeps its state.
func (s *Settings) Dir() string { return hostPath("/", s.Get("data-dir")) }

// Datastore returns the SQLite file of a server, or the kind of another datastore, such as
// mysql, as elsewhere.
func (s *Settings) Datastore() (file, elsewhere string) {
	home := filepath.Join(s.Dir(), "server") // the working directory of k3s when it opens the file
	scheme, rest, ok := strings.Cut(s.Get("datastore-endpoint"), "://")
	switch {
	case ok && scheme != "sqlite":
		return "", scheme
	case ok && rest != "":
		rest, _, _ = strings.Cut(strings.TrimPrefix(rest, "file:"), "?")
		if !filepath.IsAbs(rest) {
			rest = filepath.Join(home, rest)
		}
		return filepath.Clean(rest), ""
	}
	return filepath.Join(home, "db", "state.db"), ""
}

// WithoutVacuum is the variable that gives a server its default datastore, without kine's VACUUM at the start. An
// endpoint replaces all of kine's default parameters, so it repeats them. The option came with the VACUUM, in kine
// 0.14.15, and SQLite's driver ignores parameters that it does not know.
const WithoutVacuum = "K3S_DATASTORE_ENDPOINT=sqlite://./db/state.db" +
	"?_journal_mode=WAL&_busy_timeout=30000&_synchronous=NORMAL&_txlock=immediate&cache=shared&_kine_disable_startup_vacuum"

// StatementCache follows [WithoutVacuum] for kine 0.16.3 and later, which have it among their defaults.
const StatementCache = "&_stmt_cache_size=20"

// HasDefaultDatastore reports whether the process is a server for which nothing chooses a datastore. With
// cluster-init or server, an endpoint would keep it from starting etcd.
func (s *Settings) HasDefaultDatastore() bool {
	etcd, _ := s.On("cluster-init") // Read reports it
	return s.command == Server && s.From("datastore-endpoint") == "" && !etcd && s.Get("server") == ""
}

// HasEtcd reports whether a server would start etcd because its files are there. A directory
// that contains only `config` is left by servers on SQLite.
func (s *Settings) HasEtcd(root string) bool {
	st, err := os.Stat(hostPath(root, filepath.Join(s.Dir(), "server/db/etcd/member/wal")))
	return err == nil && st.IsDir()
}
