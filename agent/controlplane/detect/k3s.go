package detect

import (
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/controlplane/k3s"
)

// The units of k3s, as its installer names them without INSTALL_K3S_NAME.
const (
	k3sUnit      = "k3s.service"
	k3sAgentUnit = "k3s-agent.service"
)

// maxUnits limits the units of k3s that are looked at in one directory.
const maxUnits = 16

// k3sUnits holds the units that run `k3s server` and `k3s agent`, with their settings; nil = there
// is none.
type k3sUnits struct {
	server, agent         *k3s.Settings
	serverUnit, agentUnit string
	err                   error // why the server's settings cannot be read
}

// k3s finds the units by the command that they run, because INSTALL_K3S_NAME gives them any name.
func (l examiner) k3s() (k k3sUnits) {
	names := []string{k3sUnit, k3sAgentUnit}
	for _, dir := range []string{"etc/systemd/system", "usr/local/lib/systemd/system", "usr/lib/systemd/system", "lib/systemd/system"} {
		more, _ := filepath.Glob(filepath.Join(string(l.hostRoot), dir, "k3s-*.service"))
		for _, path := range more[:min(len(more), maxUnits)] {
			if name := filepath.Base(path); !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	for _, name := range names {
		e := l.Exec(name)
		if e.Path == "" {
			continue
		}
		s, err := k3s.Read(string(l.hostRoot), e)
		agent := s.Command() == k3s.Agent || s.Command() == "" && name == k3sAgentUnit
		switch {
		case agent && k.agent == nil:
			k.agent, k.agentUnit = s, name
		case !agent && k.server == nil:
			k.server, k.serverUnit, k.err = s, name, err
		}
	}
	return k
}

// besideAgent reports whether k3s's installer started the server beside an agent that belongs to
// another server: the installer starts every unit that it makes.
func (k k3sUnits) besideAgent(l examiner) bool {
	return k.agent != nil && l.Runs(k.agentUnit) && k.agent.Get("server") != ""
}

// common returns what a server and an agent have in common.
func (k k3sUnits) common() Found {
	f := Found{Standby: k.agentUnit, Server: k.server, Agent: k.agent, Port: 6443}
	if k.server == nil {
		return f
	}
	f.Units = []string{k.serverUnit}
	if dir := k.server.Dir(); dir != k3s.DataDir {
		f.DataDir = dir
	}
	f.Datastore, _ = k.server.Datastore()
	if port, err := strconv.Atoi(k.server.Get("https-listen-port")); err == nil && port > 0 && port < 1<<16 {
		f.Port = port
	}
	return f
}

// k3sServer describes a host on which k3s runs as the server.
func (l examiner) k3sServer(k k3sUnits) Found {
	f := k.common()
	f.Kind, f.What, f.Unit = K3sServer, "a k3s server on SQLite", k.serverUnit
	_, elsewhere := k.server.Datastore()
	etcd, _ := k.server.On("cluster-init")
	f.Do = "this host can vote meanwhile"
	switch {
	case k.err != nil:
		f.What, f.Problem = "a k3s server", "its settings cannot be read: "+strings.ReplaceAll(k.err.Error(), "\n", "; ")
		f.Do = "correct them, and run this again"
	case elsewhere != "":
		f.What, f.Problem = "a k3s server on a database elsewhere", "a database that is not on this host is not copied"
	case etcd || k.server.HasEtcd(string(l.hostRoot)):
		f.What, f.Problem = "a k3s server on its own etcd", "embedded etcd is not supported: it wants three servers and looks after itself"
	case !l.exists(f.Datastore) && l.Runs(k.serverUnit):
		f.What, f.Problem = "a k3s server", "it runs, and "+f.Datastore+" is not there: where its data is cannot be seen"
	case !l.exists(f.Datastore):
		f.New, f.Do = true, ""
	default:
		f.Do = ""
	}
	for _, s := range append([]string{k.server.Get("advertise-address")}, k.server.All("tls-san")...) {
		if a := usableAddr(s); a.IsValid() && !slices.Contains(k.server.All("node-ip"), s) {
			f.Told = append(f.Told, a)
		}
	}
	return f
}

// k3sAgent describes a host on which k3s runs as an agent.
func (l examiner) k3sAgent(k k3sUnits) Found {
	f := k.common()
	f.Kind, f.What, f.Unit = K3sAgent, "a k3s agent", k.agentUnit
	if u, err := url.Parse(k.agent.Get("server")); err == nil {
		if a := usableAddr(u.Hostname()); a.IsValid() {
			f.Told = []netip.Addr{a}
		}
		if port, err := strconv.ParseUint(u.Port(), 10, 16); err == nil && port > 0 {
			f.Port = int(port)
		}
	}
	if k.server == nil {
		f.Problem = "no unit here runs `k3s server`, so this host cannot be the server"
		f.Do = "`sudo relevo deploy k3s` adds that when all hosts have joined; it can vote meanwhile"
		return f
	}
	folder := filepath.Join(k.server.Dir(), "server")
	switch away := k3s.AdviseRemoval(k.serverUnit, k.server.Dir()); {
	case l.Runs(k.serverUnit):
		f.Problem = k.serverUnit + " runs beside it, a second server with data of its own in " + folder + ": k3s's installer starts what it installs"
		f.Do = "to make this host a candidate " + away + ", then write `candidate:` as the master has it; it can vote meanwhile"
	case l.exists(f.Datastore):
		// If no master has served yet, the cluster would take the newest data for its own.
		f.Problem = "it was a server once, if only since k3s's installer started one, and what it had then is in " + folder
		f.Do = "to make it a candidate move that folder away first: " + away + "; it can vote meanwhile"
	}
	return f
}
