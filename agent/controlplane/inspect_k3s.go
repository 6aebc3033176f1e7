package controlplane

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/controlplane/flags"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/systemd"
)

// describe reads the settings of the k3s server, which is the first unit: the ports and bind address of its API, the
// flags that must match on all masters, and the files that those name.
func (k3sKind) describe(i *Inspector, execs map[string]systemd.Exec) (d description) {
	d.directories = []string{filepath.Join(i.cfg.DataDir, "server", "static")} // Helm charts, which the API serves
	command, ok := execs[i.cfg.Units[0]]
	if !ok {
		return d
	}
	settings, err := k3s.Read("/", command) // checkK3s reports the error
	d.unreadable = err != nil
	d.ports = settings.APIPorts()
	d.matchingFlags = settings.Programs()
	d.files = settings.Flags().Files(unchangedPath)
	d.fingerprint = fmt.Sprint(settings.Digest())
	d.checkBindAddress(flags.Flag{Name: "bind-address", Value: settings.Get("bind-address"), From: settings.From("bind-address")}, i.cfg.VIP)
	return d
}

func (k3sKind) inspect(ctx context.Context, i *Inspector, execs map[string]systemd.Exec, facts *Facts) []Obstacle {
	return i.checkK3s(ctx, execs, facts)
}

// checkMasterFiles checks that the tokens in this host's settings fit the master's secrets.
func (k3sKind) checkMasterFiles(ctx context.Context, i *Inspector, readCopy func(path string) ([]byte, error)) []Obstacle {
	return i.checkTokens(ctx, readCopy)
}

// adaptToHost rewrites node-ip in k3s's configuration if DHCP has given this host another address. own is the host's
// present address, and hasAddress reports whether the host has a given one. It also rounds the modification times of
// the image archives, so that k3s does not import them again at its start.
func (k3sKind) adaptToHost(ctx context.Context, i *Inspector, own netip.Prefix, hasAddress func(netip.Addr) bool) error {
	command, ok := i.commands(ctx)[i.cfg.Units[0]]
	if !ok {
		return nil
	}
	settings, _ := k3s.Read("/", command) // checkK3s reports the error
	// A failure only costs the time of an import.
	_ = k3s.RoundImageTimes(settings.Dir())
	path, text, err := settings.Readdress("/", own, func(a netip.Addr) bool { return a == i.cfg.VIP || hasAddress(a) })
	if path == "" {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	return durable.Replace(path, text, info.Mode().Perm())
}

// firstMinorWithKnownDefaults is the oldest minor version whose kine is known to have the defaults in
// [k3s.WithoutVacuum].
const firstMinorWithKnownDefaults = 33

// cachesStatements reports whether a version of k3s is known to switch on SQLite's cache of prepared statements
// ([k3s.StatementCache]) by default. The SQLite driver of some earlier versions has an early form of that cache, which
// relevo must not switch on.
func cachesStatements(version release) bool {
	firstPatchByMinor := map[uint]uint{34: 10, 35: 7, 36: 3}
	if firstPatch, listed := firstPatchByMinor[version.Minor()]; listed {
		return version.Patch() >= firstPatch
	}
	return version.Minor() > 36
}

// K3sWithoutVacuum returns the line of an environment file that makes the k3s server of this host skip kine's VACUUM at
// its start. It returns "" if the line might change anything else: if the server has a datastore setting of its own, or
// a version whose defaults are unknown.
func (i *Inspector) K3sWithoutVacuum(ctx context.Context) string {
	// The unit is read again, because the operator may have configured a datastore since the last inspection.
	unit, err := i.cfg.Systemd.State(ctx, i.cfg.Units[0])
	if err != nil {
		return ""
	}
	settings, err := k3s.Read("/", unit.Exec)
	if err != nil || !settings.HasDefaultDatastore() {
		return ""
	}
	version, known := parseVersion(i.program(ctx, unit.Exec).Version)
	if !known || version.Minor() < firstMinorWithKnownDefaults {
		return ""
	}
	if cachesStatements(version) {
		return k3s.WithoutVacuum + k3s.StatementCache + "\n"
	}
	return k3s.WithoutVacuum + "\n"
}

// checkK3s checks whether the configurations of the k3s server and the k3s agent allow the server to move to this host.
// It adds to facts the settings that must be the same on every server.
func (i *Inspector) checkK3s(ctx context.Context, execs map[string]systemd.Exec, facts *Facts) []Obstacle {
	var out []Obstacle
	const (
		blocking = true
		warning  = false
	)
	add := func(blocks bool, advice, format string, args ...any) {
		out = append(out, Obstacle{Blocks: blocks, What: fmt.Sprintf(format, args...), Do: advice})
	}
	unit := i.cfg.Units[0]
	command, ok := execs[unit]
	if !ok {
		return nil // Look has reported why
	}
	server, err := k3s.Read("/", command)
	if err != nil {
		// Without the settings there is nothing else to check.
		add(blocking, "correct the configuration: k3s would not start, or start with other settings", "the configuration of %s has an error: %s", unit, oneLine(err))
		return append(out, i.checkStandbyUnits(ctx, nil, execs)...)
	}
	if server.Command() == k3s.Agent {
		add(blocking, "name the unit of the server in candidate.control_plane.units", "%s runs `k3s agent` and no server", unit)
		return out
	}
	out = append(out, i.configTests.check(ctx, unit, i.program(ctx, command), server)...)
	if server.Dir() != i.cfg.DataDir {
		add(blocking, "write `data_dir: "+server.Dir()+"` under candidate.control_plane, and restart relevo", "%s keeps its data in %s, and relevo looks in %s", unit, server.Dir(), i.cfg.DataDir)
	}
	if joinURL := server.Get("server"); joinURL != "" {
		add(blocking, "remove it from "+server.From("server")+": K3S_URL belongs only into the environment of the agent's unit", "%s would join the server at %s instead of being one", unit, joinURL)
	}
	file, otherScheme := server.Datastore()
	clusterInit, _ := server.On("cluster-init")
	switch {
	case otherScheme != "":
		add(blocking, "kind k3s works only with the SQLite datastore of k3s", "%s keeps its objects elsewhere (datastore-endpoint: %s) and not in SQLite", unit, k3s.Truncated(otherScheme))
	case clusterInit:
		add(blocking, "kind k3s works only with SQLite; with etcd, run three servers instead", "%s would start etcd (cluster-init, %s)", unit, server.From("cluster-init"))
	case server.HasEtcd("/"):
		add(blocking, "move that directory away if no server needs it any more", "%s would start etcd: there is %s/server/db/etcd/member", unit, server.Dir())
	case i.cfg.Datastore != "" && file != i.cfg.Datastore && server.Dir() == i.cfg.DataDir:
		add(blocking, "write `datastore: {path: "+file+"}` under candidate.control_plane, and restart relevo", "%s keeps its objects in %s, and relevo looks in %s", unit, file, i.cfg.Datastore)
	}
	if port := server.Get("https-listen-port"); port != strconv.Itoa(i.cfg.Port) {
		add(blocking, "write `port: "+k3s.Truncated(port)+"` under candidate.vip on all candidates, or set k3s's https-listen-port to the same port", "%s would listen on port %s, and relevo looks on %d", unit, k3s.Truncated(port), i.cfg.Port)
	}
	if i.cfg.VIP.IsValid() {
		out = append(out, i.checkAdvertisedAddress(server)...)
	} else {
		add(warning, "set candidate.vip in the configuration, and let k3s advertise it", "without a virtual IP the k3s agents do not find the server after a failover")
	}
	out = append(out, i.checkK3sHost(server)...)
	out = append(out, i.checkStandbyUnits(ctx, server, execs)...)
	facts.server = server
	facts.Settings = map[string]string{}
	for _, flag := range k3s.Critical {
		facts.Settings[flag] = server.Comparable(flag)
	}
	sort.SliceStable(out, func(i, j int) bool { return out[i].What < out[j].What })
	return out
}

// checkAdvertisedAddress checks that the server advertises the virtual IP: k3s agents connect to the
// address that the server gives them (k3s #2907, #3364). If it does not, the virtual IP must at least be in its
// certificate (tls-san).
func (i *Inspector) checkAdvertisedAddress(server *k3s.Settings) (out []Obstacle) {
	vip := i.cfg.VIP.String()
	advertised := cmp.Or(server.Get("advertise-address"), firstOrEmpty(server.All("node-external-ip")), firstOrEmpty(server.All("node-ip")))
	if advertised == vip {
		return nil
	}
	out = append(out, Obstacle{What: "k3s would advertise " + cmp.Or(k3s.Truncated(advertised), "an address of this host") + " and not the virtual IP: agents would not find the next server",
		Do: k3s.AdviseServer(server, "advertise-address: "+vip)})
	if !slices.Contains(server.All("tls-san"), vip) {
		out = append(out, Obstacle{Blocks: true, What: "k3s here would not name the virtual IP in its certificate: clients would reject the certificate", Do: k3s.AdviseServer(server, "tls-san: ["+vip+"]")})
	}
	return out
}

// checkStandbyUnits checks the configuration of the k3s agent that runs while this host is a standby: it must start, be
// the same Node as the server, have a node-ip of its own, and join at the virtual IP. It also checks the server's
// node-ip. server is nil if the settings of the k3s server are unknown.
func (i *Inspector) checkStandbyUnits(ctx context.Context, server *k3s.Settings, execs map[string]systemd.Exec) (out []Obstacle) {
	if i.cfg.VIP.IsValid() && server != nil {
		out = append(out, i.checkNodeIP(i.cfg.Units[0], server, server)...)
	}
	for _, unit := range i.cfg.StandbyUnits {
		command, ok := execs[unit]
		if !ok {
			continue
		}
		agent, err := k3s.Read("/", command)
		if err != nil {
			if server != nil { // otherwise it is most likely the same error in the same file
				out = append(out, Obstacle{What: "the configuration of " + unit + " has an error: " + oneLine(err), Do: "correct it: this host would be no node of the cluster while another host is the master"})
			}
			continue
		}
		out = append(out, checkSameNode(i.cfg.Units[0], server, unit, agent)...)
		if what := agent.AgentExitReason(unit); what != "" {
			out = append(out, Obstacle{What: what, Do: k3s.AdviseMove(server)})
		} else {
			for _, obstacle := range i.configTests.check(ctx, unit, i.program(ctx, command), agent) {
				obstacle.Blocks = false // the server would start all the same
				out = append(out, obstacle)
			}
		}
		if !i.cfg.VIP.IsValid() {
			continue
		}
		out = append(out, i.checkNodeIP(unit, agent, server)...)
		vip := i.cfg.VIP.String()
		advice := "K3S_URL=https://" + vip + ":" + strconv.Itoa(i.cfg.Port) + " in /etc/systemd/system/" + unit + ".env"
		joinURL, err := url.Parse(agent.Get("server"))
		switch {
		case err != nil || joinURL.Host == "":
			out = append(out, Obstacle{What: unit + " has no server to join", Do: advice})
		case joinURL.Hostname() != vip && isAddr(joinURL.Hostname()): // a name may resolve to the virtual IP
			out = append(out, Obstacle{What: unit + " joins the server at " + joinURL.Host + ", not at the virtual IP: if it restarts after a failover, it may not find the server", Do: advice})
		}
	}
	return out
}

// checkSameNode checks that this host is the same Node, with the same name and settings, whether it runs the k3s server
// or the k3s agent. A rehearsal cannot show that, since it runs no kubelet.
func checkSameNode(serverUnit string, server *k3s.Settings, agentUnit string, agent *k3s.Settings) (out []Obstacle) {
	if server == nil {
		return nil
	}
	if missing := server.MissingAgentFlags(agent); len(missing) > 0 {
		out = append(out, Obstacle{Blocks: true, Do: server.AdviseLinks(),
			What: fmt.Sprintf("%s does not read settings of this node that %s has: %s", serverUnit, agentUnit, strings.Join(missing, ", "))})
	}
	serverName, serverFrom := server.NodeName()
	agentName, agentFrom := agent.NodeName()
	if serverName == agentName {
		return out
	}
	describeName := func(name, from string) string {
		if name == "" {
			return "by the host name"
		}
		return k3s.Truncated(name) + " (" + from + ")"
	}
	return append(out, Obstacle{Blocks: true, What: fmt.Sprintf("%s names this node %s, and %s names it %s: with each change the host would become another Node", serverUnit, describeName(serverName, serverFrom), agentUnit, describeName(agentName, agentFrom)),
		Do: "remove the name there, and " + k3s.AdviseNode(server, "node-name: "+cmp.Or(agent.Get("node-name"), server.Get("node-name"), "THE-NAME-IN-KUBECTL-GET-NODES"))})
}

// checkNodeIP checks that the settings of a unit give the node's own address as node-ip. Without it k3s, flannel
// and the kubelet take the first address of an interface, which can be the virtual IP. settings are those of unit.
// server, the settings of the k3s server, is used only to name the right file in the advice.
func (i *Inspector) checkNodeIP(unit string, settings, server *k3s.Settings) []Obstacle {
	ips := settings.All("node-ip")
	if len(ips) > 0 && !slices.Contains(ips, i.cfg.VIP.String()) {
		return nil
	}
	own := "ADDRESS-OF-THIS-HOST"
	if i.cfg.Own != nil {
		if a := i.cfg.Own(); a.IsValid() && a != i.cfg.VIP {
			own = a.String()
		}
	}
	what := unit + " has no node-ip: k3s, flannel and the kubelet may use the virtual IP as the address of this node, and lose it in a failover"
	if len(ips) > 0 {
		what = unit + " has the virtual IP as its node-ip (" + settings.From("node-ip") + "): in a failover this node loses its address"
	}
	obstacle := Obstacle{What: what, Do: k3s.AdviseNode(server, "node-ip: "+own)}
	if settings.Command() == k3s.Server && len(ips) == 0 && settings.Get("flannel-iface") != "" { // k3s takes the address of that interface, which must have only one
		obstacle.Blocks = true
		obstacle.What = unit + " has flannel-iface and no node-ip: k3s does not start while that interface also has the virtual IP"
	}
	return []Obstacle{obstacle}
}

// program returns the program that a unit runs. Its version is usually in the cache, so this is fast.
func (i *Inspector) program(ctx context.Context, e systemd.Exec) Program {
	p, _ := i.versions.program(ctx, e.Path)
	return p
}

func firstOrEmpty(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return list[0]
}

// oneLine returns the text of an error, which may join several, as one line.
func oneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

// settingDifferences returns an obstacle for each setting that must be the same on all k3s servers ([k3s.Critical]) and
// differs from the master's.
func settingDifferences(own, master Facts) []Obstacle {
	if len(own.Settings) == 0 || len(master.Settings) == 0 {
		return nil
	}
	var out []Obstacle
	for _, flag := range k3s.Critical {
		ownValue, ownKnown := own.Settings[flag]
		masterValue, masterKnown := master.Settings[flag]
		if flag == "cluster-dns" && !canCompareDNS(own.Settings, master.Settings) {
			continue
		}
		if ownKnown && masterKnown && ownValue != masterValue {
			out = append(out, Obstacle{Blocks: true, What: fmt.Sprintf("k3s has %s %q here and %q on the master", flag, k3s.Truncated(ownValue), k3s.Truncated(masterValue)), Do: k3s.AdviseSetting(own.server, flag, masterValue)})
		}
	}
	return out
}

// canCompareDNS reports whether a difference in k3s's cluster-dns between this host and the master should be reported.
// It should not in two cases. If service-cidr differs, that is reported already, and the default of cluster-dns follows
// from it. And 10.43.0.10 outside the default network may be no real setting: relevo 0.1 stored that value in a
// standby's copy of the master's facts whenever cluster-dns was unset.
func canCompareDNS(own, master map[string]string) bool {
	const defaultNetwork = "10.43.0.0/16"
	const defaultDNS = "10.43.0.10"
	network := own["service-cidr"]
	wrongDefault := network != defaultNetwork && (own["cluster-dns"] == defaultDNS || master["cluster-dns"] == defaultDNS)
	return network == master["service-cidr"] && !wrongDefault
}

func isAddr(text string) bool {
	_, err := netip.ParseAddr(text)
	return err == nil
}
