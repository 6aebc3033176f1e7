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

// plan is what follows from the command lines of the control plane's units.
type plan struct {
	unit      string // of the API server
	program   string // of the API server
	datastore string // host:port at which the API server looks for its datastore
	ports     ports
	command   []string // of the kine that reads the copy
	env       []string // of that kine
}

// command is that of a unit.
type command struct {
	unit string
	argv []string
	env  []string
}

// refuses is in the text of a kine that refuses what the database does not take. kine 0.17.3 to
// 0.17.5 acknowledge a new object even if SQLite has refused it.
const refuses = "create wrote no row and key is absent"

// readOnly are the parameters with which kine leaves the database as it is. With mode=ro SQLite can
// neither write nor checkpoint. The others keep kine from trying that at its start, where it would fail.
const readOnly = "?mode=ro&_query_only=1&_kine_disable_compact_wal_checkpoint&_kine_disable_wal_autocheckpoint&_kine_disable_startup_vacuum"

// makePlan finds kine by the path of its database, and the API server by its --etcd-servers.
func makePlan(units []command, path, replica string) (plan, error) {
	var p plan
	for _, c := range units {
		if i := slices.IndexFunc(c.argv, func(a string) bool { return opens(a, path) }); i > 0 && p.command == nil {
			p.command, p.env = slices.Clone(c.argv), c.env
			p.command[i] = readCopy(c.argv[i], path, replica)
			continue
		}
		servers, ok := argument(c.argv, "--etcd-servers")
		if !ok || p.unit != "" {
			continue
		}
		at, err := url.Parse(servers)
		if err != nil || at.Scheme != "http" || at.Port() == "" || !loopback(at.Hostname()) {
			return plan{}, fmt.Errorf("%s has the datastore %s, which is not a kine on this host alone", c.unit, servers)
		}
		p.unit, p.program, p.datastore = c.unit, c.argv[0], at.Host
		p.ports.datastore, _ = strconv.Atoi(at.Port())
	}
	switch {
	case p.command == nil:
		return plan{}, fmt.Errorf("no unit starts kine with sqlite://%s", path)
	case p.unit == "":
		return plan{}, errors.New("no unit of the control plane has --etcd-servers")
	}
	return p, nil
}

// opens reports whether an argument of kine names the database at path.
func opens(arg, path string) bool {
	_, after, ok := strings.Cut(arg, "sqlite://"+path)
	return ok && (after == "" || after[0] == '?')
}

// readCopy replaces the database in an argument of kine by the copy, which it only reads.
func readCopy(arg, path, replica string) string {
	before, params, _ := strings.Cut(arg, "sqlite://"+path)
	out := before + "sqlite://file:" + replica + readOnly
	for _, p := range strings.Split(strings.TrimPrefix(params, "?"), "&") {
		if p != "" && !strings.HasPrefix(p, "mode=") {
			out += "&" + p
		}
	}
	return out
}

// argument returns the value of a flag in either form.
func argument(argv []string, flag string) (string, bool) {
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

func loopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// fileContains reports whether a file has a text in it.
func fileContains(path, text string) (bool, error) {
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	buf, kept := make([]byte, 1<<20), 0
	for {
		n, err := io.ReadFull(f, buf[kept:])
		if bytes.Contains(buf[:kept+n], []byte(text)) {
			return true, nil
		}
		if err != nil {
			return false, nil // the end, or a damaged file, which cannot start either
		}
		kept = copy(buf, buf[len(buf)-len(text)+1:])
	}
}
