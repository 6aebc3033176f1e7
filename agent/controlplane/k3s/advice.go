package k3s

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// ServerFile holds the settings of the server alone, on a host that also runs `k3s agent`. The k3s agent reads
// config.yaml, and exits at each start if that has a key which it does not know.
const ServerFile = "/etc/rancher/k3s/server.yaml"

// AdviseServer returns the advice to write a line into the configuration file that only the k3s server reads. server
// holds the server's settings on this host; nil = unknown.
func AdviseServer(server *Settings, line string) string {
	return "write `" + line + "` into " + serverFileAdvice(server)
}

// AdviseSetting returns the advice that gives a setting of the k3s server a value, which is a result of
// [Settings.Comparable].
func AdviseSetting(server *Settings, flag, value string) string {
	switch {
	case isVariable(flag):
		return adviseVariable(server, flag, value)
	case value == "" && server != nil:
		return "remove `" + flag + "` from " + server.From(flag)
	case flagKinds[flag]&unsplit != 0:
		value = "[" + value + "]"
	case strings.Contains(value, ","):
		value = "[" + strings.ReplaceAll(value, ",", ", ") + "]"
	}
	const maxValueLength = 300 // nobody copies a longer value from a terminal
	if len(value) > maxValueLength {
		value = Truncated(value)
	}
	return AdviseServer(server, flag+": "+value)
}

// AdviseMove returns the advice to move the settings that make `k3s agent` exit into the file that only the server
// reads.
func AdviseMove(server *Settings) string { return "move the lines into " + serverFileAdvice(server) }

// AdviseRemoval returns the commands that remove an unwanted server. k3s's installer starts what it
// installs, and such a server creates a cluster of its own.
func AdviseRemoval(unit, dir string) string {
	folder := filepath.Join(dir, "server")
	return "`sudo systemctl disable --now " + unit + "` and `sudo mv " + folder + " " + folder + ".old`"
}

// serverFileAdvice names the file for the settings of the server alone, as the end of a sentence of advice. If the
// server still reads config.yaml, it also tells how to give the server a file of its own.
func serverFileAdvice(server *Settings) string {
	switch {
	case server == nil:
		return ServerFile + ", which only the k3s server reads (docs/k3s.md)"
	case server.file != ConfigFile:
		return server.file + ", which only the server reads"
	}
	return fmt.Sprintf("%s, and set %s=%[1]s in the unit of the k3s server (docs/k3s.md): `k3s agent` also reads config.yaml, and exits if that has a setting of the server", ServerFile, configVariable)
}

// AdviseNode returns the advice to write a line that describes this node, and that both the k3s server and the k3s
// agent must therefore read. server holds the server's settings; nil = unknown.
func AdviseNode(server *Settings, line string) string {
	if server == nil || server.file == ConfigFile || server.readsNodeFiles {
		return fmt.Sprintf("write `%s` into %s", line, ConfigFile)
	}
	return fmt.Sprintf("write `%s` into %s and into %s: the server reads only the second", line, ConfigFile, server.file)
}

// serverOnlySettings returns the settings of a k3s agent that only the k3s server knows, each as "flag (where it is
// set)". They make `k3s agent` exit. For a server it returns nil.
func (s *Settings) serverOnlySettings() []string {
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

// AgentExitReason returns a sentence that says that unit, a k3s agent with these settings, exits because some of them
// are only for the k3s server. It returns "" if there are none.
func (s *Settings) AgentExitReason(unit string) string {
	strays := s.serverOnlySettings()
	if len(strays) == 0 {
		return ""
	}
	return unit + " exits at every start: `k3s agent` does not know " + strings.Join(strays, ", ")
}

// Dir returns k3s's data directory.
func (s *Settings) Dir() string { return hostPath("/", s.Get("data-dir")) }

// Datastore returns the path of a server's SQLite file. If the server uses another kind of datastore, file is "" and
// otherScheme is the scheme of its endpoint, such as mysql.
func (s *Settings) Datastore() (file, otherScheme string) {
	workDir := filepath.Join(s.Dir(), "server") // the working directory of k3s when it opens the file
	scheme, rest, ok := strings.Cut(s.Get("datastore-endpoint"), "://")
	switch {
	case ok && scheme != "sqlite":
		return "", scheme
	case ok && rest != "":
		rest, _, _ = strings.Cut(strings.TrimPrefix(rest, "file:"), "?")
		if !filepath.IsAbs(rest) {
			rest = filepath.Join(workDir, rest)
		}
		return filepath.Clean(rest), ""
	}
	return filepath.Join(workDir, "db", "state.db"), ""
}

// WithoutVacuum is the environment variable that gives a server its default datastore, but without kine's VACUUM at the
// start. An endpoint replaces all of kine's default parameters, so this one repeats them. The option came with the
// VACUUM, in kine 0.14.15, and SQLite's driver ignores parameters that it does not know.
const WithoutVacuum = "K3S_DATASTORE_ENDPOINT=sqlite://./db/state.db" +
	"?_journal_mode=WAL&_busy_timeout=30000&_synchronous=NORMAL&_txlock=immediate&cache=shared&_kine_disable_startup_vacuum"

// StatementCache is appended to [WithoutVacuum] for kine 0.16.3 and later, which have it among their defaults.
const StatementCache = "&_stmt_cache_size=20"

// HasDefaultDatastore reports whether the process is a server without any setting that chooses a datastore.
// cluster-init and server count as such settings: they choose etcd, which an added endpoint would override.
func (s *Settings) HasDefaultDatastore() bool {
	etcd, _ := s.On("cluster-init") // Read reports the error
	return s.command == Server && s.From("datastore-endpoint") == "" && !etcd && s.Get("server") == ""
}

// HasEtcd reports whether a server would start etcd because its files are there. A directory
// that contains only `config` is left by servers on SQLite.
func (s *Settings) HasEtcd(root string) bool {
	st, err := os.Stat(hostPath(root, filepath.Join(s.Dir(), "server/db/etcd/member/wal")))
	return err == nil && st.IsDir()
}
