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

// findK3sUnits finds the units of the k3s server and agent. It goes by the command that a unit runs, because
// INSTALL_K3S_NAME can give it any name.
func (e examiner) findK3sUnits() (units k3sUnits) {
	names := []string{k3sUnit, k3sAgentUnit}
	for _, dir := range []string{"etc/systemd/system", "usr/local/lib/systemd/system", "usr/lib/systemd/system", "lib/systemd/system"} {
		paths, _ := filepath.Glob(filepath.Join(string(e.hostRoot), dir, "k3s-*.service"))
		for _, path := range paths[:min(len(paths), maxUnits)] {
			if name := filepath.Base(path); !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	for _, name := range names {
		command := e.Exec(name)
		if command.Path == "" {
			continue
		}
		settings, err := k3s.Read(string(e.hostRoot), command)
		isAgent := settings.Command() == k3s.Agent || (settings.Command() == "" && name == k3sAgentUnit) // if a script starts k3s, only the unit's name tells
		switch {
		case isAgent && units.agent == nil:
			units.agent = settings
			units.agentUnit = name
		case !isAgent && units.server == nil:
			units.server = settings
			units.serverUnit = name
			units.err = err
		}
	}
	return units
}

// isK3sServer reports whether this host counts as a k3s server rather than as a k3s agent. A host with units for both
// counts as a server in two cases. Either the server runs, and no k3s agent that has joined another server runs beside
// it (k3s's installer starts every unit that it creates, so a running server alone proves nothing). Or the k3s agent is
// stopped, and the server has a datastore.
func (e examiner) isK3sServer(units k3sUnits) bool {
	switch {
	case units.server == nil:
		return false
	case units.agent == nil:
		return true
	}
	agentRuns := e.Runs(units.agentUnit)
	joinedAnotherServer := agentRuns && units.agent.Get("server") != ""
	if e.Runs(units.serverUnit) && !joinedAnotherServer {
		return true
	}
	return !agentRuns && e.exists(units.server.Dir()+"/server/db")
}

// baseFound returns the fields of a [Found] that are the same whether this host runs the k3s server or the k3s agent.
func (k k3sUnits) baseFound() Found {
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

// describeK3sServer describes a host on which k3s runs as the server. It sets Problem if relevo cannot replicate its
// datastore, and collects the addresses at which clients may expect the API.
func (e examiner) describeK3sServer(units k3sUnits) Found {
	f := units.baseFound()
	f.Kind = K3sServer
	f.What = "a k3s server on SQLite"
	f.Unit = units.serverUnit
	_, otherScheme := units.server.Datastore()
	clusterInit, _ := units.server.On("cluster-init")
	f.Do = "this host can vote meanwhile"
	switch {
	case units.err != nil:
		f.What = "a k3s server"
		f.Problem = "its settings cannot be read: " + strings.ReplaceAll(units.err.Error(), "\n", "; ")
		f.Do = "correct them, and run this again"
	case otherScheme != "":
		f.What = "a k3s server on a database elsewhere"
		f.Problem = "a database that is not on this host is not copied"
	case clusterInit || units.server.HasEtcd(string(e.hostRoot)):
		f.What = "a k3s server on its own etcd"
		f.Problem = "embedded etcd is not supported: it wants three servers and looks after itself"
	case !e.exists(f.Datastore) && e.Runs(units.serverUnit):
		f.What = "a k3s server"
		f.Problem = "it runs, and " + f.Datastore + " is not there: where its data is cannot be seen"
	case !e.exists(f.Datastore):
		f.New = true
		f.Do = ""
	default:
		f.Do = ""
	}
	for _, name := range append([]string{units.server.Get("advertise-address")}, units.server.All("tls-san")...) {
		if address := usableAddr(name); address.IsValid() && !slices.Contains(units.server.All("node-ip"), name) {
			f.KnownAPIAddresses = append(f.KnownAPIAddresses, address)
		}
	}
	return f
}

// describeK3sAgent describes a host on which k3s runs as an agent. Such a host can become a candidate only if it also
// has a unit for the server, which is stopped and has no data.
func (e examiner) describeK3sAgent(units k3sUnits) Found {
	f := units.baseFound()
	f.Kind = K3sAgent
	f.What = "a k3s agent"
	f.Unit = units.agentUnit
	if u, err := url.Parse(units.agent.Get("server")); err == nil {
		if a := usableAddr(u.Hostname()); a.IsValid() {
			f.KnownAPIAddresses = []netip.Addr{a}
		}
		if port, err := strconv.ParseUint(u.Port(), 10, 16); err == nil && port > 0 {
			f.Port = int(port)
		}
	}
	if units.server == nil {
		f.Problem = "no unit here runs `k3s server`, so this host cannot be the server"
		f.Do = "`sudo relevo deploy k3s` adds that when all hosts have joined; it can vote meanwhile"
		return f
	}
	folder := filepath.Join(units.server.Dir(), "server")
	switch removal := k3s.AdviseRemoval(units.serverUnit, units.server.Dir()); {
	case e.Runs(units.serverUnit):
		f.Problem = units.serverUnit + " runs beside it, a second server with data of its own in " + folder + ": k3s's installer starts what it installs"
		f.Do = "to make this host a candidate " + removal + ", then write `candidate:` as the master has it; it can vote meanwhile"
	case e.exists(f.Datastore):
		// If no master has served yet, the newest datastore becomes the cluster's, and that could be this leftover.
		f.Problem = "it was a server once, if only since k3s's installer started one, and what it had then is in " + folder
		f.Do = "to make it a candidate move that folder away first: " + removal + "; it can vote meanwhile"
	}
	return f
}
