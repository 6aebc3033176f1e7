package hotstandby

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
)

// plan says how to run the API server on the replica. It is derived from the command lines of the control plane's
// units.
type plan struct {
	unit      string // of the API server
	program   string // of the API server
	datastore string // host:port at which the API server looks for its datastore
	ports     ports
	command   []string // of the kine that reads the copy
	env       []string // of that kine
}

// command is the command line and the environment of a unit.
type command struct {
	unit string
	argv []string
	env  []string
}

// writeRefusalMessage is an error message in the binary of a kine that fails a write if the database does not take it.
// kine 0.17.3 to 0.17.5 acknowledge a new object even if SQLite has refused it.
const writeRefusalMessage = "create wrote no row and key is absent"

// readOnlyParams are the parameters with which kine leaves the database as it is. With mode=ro SQLite can neither write
// nor checkpoint. The others keep kine from trying that at its start, where it would fail.
const readOnlyParams = "?mode=ro&_query_only=1&_kine_disable_compact_wal_checkpoint&_kine_disable_wal_autocheckpoint&_kine_disable_startup_vacuum"

// makePlan works out how to run the API server on the replica. It finds kine among the units by the path of its
// database, and the API server by its --etcd-servers. The plan has kine's command line, changed to open replica
// read-only instead of database. The API server must use a datastore on loopback, without TLS.
func makePlan(units []command, database, replica string) (plan, error) {
	var p plan
	for _, c := range units {
		if i := slices.IndexFunc(c.argv, func(a string) bool { return namesDatabase(a, database) }); i > 0 && p.command == nil {
			p.command = slices.Clone(c.argv)
			p.env = c.env
			p.command[i] = withReadOnlyReplica(c.argv[i], database, replica)
			continue
		}
		servers, ok := flagValue(c.argv, "--etcd-servers")
		if !ok || p.unit != "" {
			continue
		}
		endpoint, err := url.Parse(servers)
		if err != nil || endpoint.Scheme != "http" || endpoint.Port() == "" || !isLoopback(endpoint.Hostname()) {
			return plan{}, fmt.Errorf("%s has the datastore %s, which is not a kine on this host alone", c.unit, servers)
		}
		p.unit = c.unit
		p.program = c.argv[0]
		p.datastore = endpoint.Host
		p.ports.datastore, _ = strconv.Atoi(endpoint.Port())
	}
	switch {
	case p.command == nil:
		return plan{}, fmt.Errorf("no unit starts kine with sqlite://%s", database)
	case p.unit == "":
		return plan{}, errors.New("no unit of the control plane has --etcd-servers")
	}
	return p, nil
}

// namesDatabase reports whether an argument of kine names the database at path.
func namesDatabase(arg, path string) bool {
	_, after, ok := strings.Cut(arg, "sqlite://"+path)
	return ok && (after == "" || after[0] == '?')
}

// withReadOnlyReplica rewrites kine's endpoint argument, which names the database at path, to open replica read-only
// instead. The other parameters of the endpoint stay, except for mode.
func withReadOnlyReplica(arg, path, replica string) string {
	before, params, _ := strings.Cut(arg, "sqlite://"+path)
	out := before + "sqlite://file:" + replica + readOnlyParams
	for _, param := range strings.Split(strings.TrimPrefix(params, "?"), "&") {
		if param != "" && !strings.HasPrefix(param, "mode=") {
			out += "&" + param
		}
	}
	return out
}

// flagValue returns the value of a flag that is given as --flag=value or as --flag value.
func flagValue(argv []string, flag string) (string, bool) {
	for i, a := range argv {
		if v, ok := strings.CutPrefix(a, flag+"="); ok {
			return v, true
		}
		if a == flag && i+1 < len(argv) {
			return argv[i+1], true
		}
	}
	return "", false
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || (ip != nil && ip.IsLoopback())
}

// fileContains reports whether a file contains text. It reads in chunks, because the file is a large program.
func fileContains(path, text string) (bool, error) {
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	buf := make([]byte, 1<<20)
	overlap := 0 // bytes from the end of the last chunk, in case text spans two chunks
	for {
		n, err := io.ReadFull(f, buf[overlap:])
		if bytes.Contains(buf[:overlap+n], []byte(text)) {
			return true, nil
		}
		if err != nil {
			return false, nil // the end, or a damaged file, which cannot start either
		}
		overlap = copy(buf, buf[len(buf)-len(text)+1:])
	}
}
