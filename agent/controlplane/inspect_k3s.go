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

func (k3sKind) describe(i *Inspector, execs map[string]systemd.Exec) (d description) {
	d.folders = []string{filepath.Join(i.cfg.DataDir, "server", "static")} // charts, which the API serves
	e, ok := execs[i.cfg.Units[0]]
	if !ok {
		return d
	}
	s, err := k3s.Read("/", e) // checkK3s reports it
	d.unknown = err != nil
	d.ports = s.APIPorts()
	d.alike, d.reads, d.all = s.Programs(), s.Flags().Files(onHost), fmt.Sprint(s.Digest())
	d.listens(flags.Flag{Name: "bind-address", Value: s.Get("bind-address"), From: s.From("bind-address")}, i.cfg.VIP)
	return d
}

func (k3sKind) inspect(ctx context.Context, i *Inspector, execs map[string]systemd.Exec, facts *Facts) []Obstacle {
	return i.checkK3s(ctx, execs, facts)
}

func (k3sKind) copied(ctx context.Context, i *Inspector, kept func(path string) ([]byte, error)) []Obstacle {
	return i.checkTokens(ctx, kept)
}

func (k3sKind) makeOwn(ctx context.Context, i *Inspector, own netip.Prefix, has func(netip.Addr) bool) error {
	e, ok := i.commands(ctx)[i.cfg.Units[0]]
	if !ok {
		return nil
	}
	s, _ := k3s.Read("/", e) // checkK3s reports it
	// A failure only costs the time of an import.
	_ = k3s.RoundImageTimes(s.Dir())
	path, text, err := s.Readdress("/", own, func(a netip.Addr) bool { return a == i.cfg.VIP || has(a) })
	if path == "" {
		return err
	}
	fi, err := os.Stat(path)
	if err != nil {
		return err
	}
	return durable.Replace(path, text, fi.Mode().Perm())
}

// firstK3sWithParameters is the oldest minor version whose kine is known to have the defaults in [k3s.WithoutVacuum].
const firstK3sWithParameters = 33

// cachesStatements reports whether a k3s is known to have [k3s.StatementCache] by default. The driver in some earlier
// releases has an early form of that cache, which relevo must not switch on.
func cachesStatements(r release) bool {
	firstPatch, listed := map[uint]uint{34: 10, 35: 7, 36: 3}[r.Minor()]
	return r.Minor() > 36 || listed && r.Patch() >= firstPatch
}

// K3sWithoutVacuum returns the line of an environment file with which the k3s server of this host starts without
// kine's VACUUM; "" = it might change more than that.
func (i *Inspector) K3sWithoutVacuum(ctx context.Context) string {
	// Not from the last inspection: the owner may have named a datastore since.
	unit, err := i.cfg.Systemd.State(ctx, i.cfg.Units[0])
	if err != nil {
		return ""
	}
	s, err := k3s.Read("/", unit.Exec)
	if err != nil || !s.HasDefaultDatastore() {
		return ""
	}
	version, known := parseVersion(i.program(ctx, unit.Exec).Version)
	if !known || version.Minor() < firstK3sWithParameters {
		return ""
	}
	if cachesStatements(version) {
		return k3s.WithoutVacuum + k3s.StatementCache + "\n"
	}
	return k3s.WithoutVacuum + "\n"
}

// checkK3s checks whether the configurations of the k3s server and agent allow the server to
// move to this host.
func (i *Inspector) checkK3s(ctx context.Context, execs map[string]systemd.Exec, facts *Facts) []Obstacle {
	var out []Obstacle
	add := func(blocks bool, do, format string, args ...any) {
		out = append(out, Obstacle{Blocks: blocks, What: fmt.Sprintf(format, args...), Do: do})
	}
	unit := i.cfg.Units[0]
	e, ok := execs[unit]
	if !ok {
		return nil // Look has reported why
	}
	s, err := k3s.Read("/", e)
	if err != nil {
		// Without the settings there is nothing else to check.
		add(true, "correct the configuration: k3s would not start, or start with other settings", "the configuration of %s has an error: %s", unit, oneLine(err))
		return append(out, i.checkStandby(ctx, nil, execs)...)
	}
	if s.Command() == k3s.Agent {
		add(true, "name the unit of the server in candidate.control_plane.units", "%s runs `k3s agent` and no server", unit)
		return out
	}
	out = append(out, i.refusals.of(ctx, unit, i.program(ctx, e), s)...)
	if s.Dir() != i.cfg.DataDir {
		add(true, "write `data_dir: "+s.Dir()+"` under candidate.control_plane, and restart relevo", "%s keeps its data in %s, and relevo looks in %s", unit, s.Dir(), i.cfg.DataDir)
	}
	if at := s.Get("server"); at != "" {
		add(true, "remove it from "+s.From("server")+": K3S_URL belongs only into the environment of the agent's unit", "%s would join the server at %s instead of being one", unit, at)
	}
	file, elsewhere := s.Datastore()
	on, _ := s.On("cluster-init")
	switch {
	case elsewhere != "":
		add(true, "kind k3s works only with the SQLite datastore of k3s", "%s keeps its objects elsewhere (datastore-endpoint: %s) and not in SQLite", unit, k3s.Truncated(elsewhere))
	case on:
		add(true, "kind k3s works only with SQLite; with etcd, run three servers instead", "%s would start etcd (cluster-init, %s)", unit, s.From("cluster-init"))
	case s.HasEtcd("/"):
		add(true, "move that directory away if no server needs it any more", "%s would start etcd: there is %s/server/db/etcd/member", unit, s.Dir())
	case i.cfg.Datastore != "" && file != i.cfg.Datastore && s.Dir() == i.cfg.DataDir:
		add(true, "write `datastore: {path: "+file+"}` under candidate.control_plane, and restart relevo", "%s keeps its objects in %s, and relevo looks in %s", unit, file, i.cfg.Datastore)
	}
	if p := s.Get("https-listen-port"); p != strconv.Itoa(i.cfg.Port) {
		add(true, "write `port: "+k3s.Truncated(p)+"` under candidate.vip on all candidates, or set k3s's https-listen-port to the same port", "%s would listen on port %s, and relevo looks on %d", unit, k3s.Truncated(p), i.cfg.Port)
	}
	if i.cfg.VIP.IsValid() {
		out = append(out, i.checkAddress(s)...)
	} else {
		add(false, "set candidate.vip in the configuration, and let k3s advertise it", "without a virtual IP the k3s agents do not find the server after a failover")
	}
	out = append(out, i.checkK3sHost(s)...)
	out = append(out, i.checkStandby(ctx, s, execs)...)
	facts.server, facts.Settings = s, map[string]string{}
	for _, flag := range k3s.Critical {
		v := strings.Split(s.Get(flag), ",")
		slices.Sort(v)
		facts.Settings[flag] = strings.Join(slices.Compact(v), ",")
	}
	sort.SliceStable(out, func(i, j int) bool { return out[i].What < out[j].What })
	return out
}

// checkAddress checks that the server advertises the virtual IP: k3s agents connect to the
// address that the server gives them (k3s #2907, #3364).
func (i *Inspector) checkAddress(s *k3s.Settings) (out []Obstacle) {
	vip := i.cfg.VIP.String()
	advertised := cmp.Or(s.Get("advertise-address"), first(s.All("node-external-ip")), first(s.All("node-ip")))
	if advertised == vip {
		return nil
	}
	out = append(out, Obstacle{What: "k3s would advertise " + cmp.Or(k3s.Truncated(advertised), "an address of this host") + " and not the virtual IP: agents would not find the next server",
		Do: k3s.AdviseServer(s, "advertise-address: "+vip)})
	if !slices.Contains(s.All("tls-san"), vip) {
		out = append(out, Obstacle{Blocks: true, What: "k3s here would not name the virtual IP in its certificate: clients would reject the certificate", Do: k3s.AdviseServer(s, "tls-san: ["+vip+"]")})
	}
	return out
}

// checkStandby checks the configuration of the units that run on a standby. server is nil if
// the settings of the server are unknown.
func (i *Inspector) checkStandby(ctx context.Context, server *k3s.Settings, execs map[string]systemd.Exec) (out []Obstacle) {
	if i.cfg.VIP.IsValid() && server != nil {
		out = append(out, i.checkOwnAddress(i.cfg.Units[0], server, server)...)
	}
	for _, u := range i.cfg.StandbyUnits {
		e, ok := execs[u]
		if !ok {
			continue
		}
		a, err := k3s.Read("/", e)
		if err != nil {
			if server != nil { // otherwise it is most likely the same error in the same file
				out = append(out, Obstacle{What: "the configuration of " + u + " has an error: " + oneLine(err), Do: "correct it: this host would be no node of the cluster while another host is the master"})
			}
			continue
		}
		out = append(out, checkSameNode(i.cfg.Units[0], server, u, a)...)
		if what := a.Ends(u); what != "" {
			out = append(out, Obstacle{What: what, Do: k3s.AdviseMove(server)})
		} else {
			for _, f := range i.refusals.of(ctx, u, i.program(ctx, e), a) {
				f.Blocks = false // the server would start all the same
				out = append(out, f)
			}
		}
		if !i.cfg.VIP.IsValid() {
			continue
		}
		out = append(out, i.checkOwnAddress(u, a, server)...)
		vip := i.cfg.VIP.String()
		do := "K3S_URL=https://" + vip + ":" + strconv.Itoa(i.cfg.Port) + " in /etc/systemd/system/" + u + ".env"
		at, err := url.Parse(a.Get("server"))
		switch {
		case err != nil || at.Host == "":
			out = append(out, Obstacle{What: u + " has no server to join", Do: do})
		case at.Hostname() != vip && isAddr(at.Hostname()): // a name may resolve to the virtual IP
			out = append(out, Obstacle{What: u + " joins the server at " + at.Host + ", not at the virtual IP: if it restarts after a failover, it may not find the server", Do: do})
		}
	}
	return out
}

// checkSameNode checks that the board is the same Node as a server and as an agent. No rehearsal shows that.
func checkSameNode(serverUnit string, server *k3s.Settings, agentUnit string, agent *k3s.Settings) (out []Obstacle) {
	if server == nil {
		return nil
	}
	if unread := server.Unread(agent); len(unread) > 0 {
		out = append(out, Obstacle{Blocks: true, Do: server.AdviseLinks(),
			What: fmt.Sprintf("%s does not read settings of this node that %s has: %s", serverUnit, agentUnit, strings.Join(unread, ", "))})
	}
	a, aFrom := server.NodeName()
	b, bFrom := agent.NodeName()
	if a == b {
		return out
	}
	named := func(name, from string) string {
		if name == "" {
			return "by the host name"
		}
		return k3s.Truncated(name) + " (" + from + ")"
	}
	return append(out, Obstacle{Blocks: true, What: fmt.Sprintf("%s names this node %s, and %s names it %s: with each change the host would become another Node", serverUnit, named(a, aFrom), agentUnit, named(b, bFrom)),
		Do: "remove the name there, and " + k3s.AdviseNode(server, "node-name: "+cmp.Or(agent.Get("node-name"), server.Get("node-name"), "THE-NAME-IN-KUBECTL-GET-NODES"))})
}

// checkOwnAddress checks that a unit has the node's own address in its configuration. Without
// it k3s, flannel and the kubelet take the first address of an interface, which can be the
// virtual IP.
func (i *Inspector) checkOwnAddress(unit string, s, server *k3s.Settings) []Obstacle {
	ips := s.All("node-ip")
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
		what = unit + " has the virtual IP as its node-ip (" + s.From("node-ip") + "): in a failover this node loses its address"
	}
	f := Obstacle{What: what, Do: k3s.AdviseNode(server, "node-ip: "+own)}
	if s.Command() == k3s.Server && len(ips) == 0 && s.Get("flannel-iface") != "" { // k3s takes the address of that interface, which must have only one
		f.Blocks = true
		f.What = unit + " has flannel-iface and no node-ip: k3s does not start while that interface also has the virtual IP"
	}
	return []Obstacle{f}
}

// program returns the program of a unit. Its version was read before, so this is fast.
func (i *Inspector) program(ctx context.Context, e systemd.Exec) Program {
	p, _ := i.versions.of(ctx, e.Path)
	return p
}

func first(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return list[0]
}

// oneLine returns the text of an error, which may join several, as one line.
func oneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

// settingDifferences lists the settings of k3s that differ from those of the master.
func settingDifferences(own, master Facts) []Obstacle {
	if len(own.Settings) == 0 || len(master.Settings) == 0 {
		return nil
	}
	var out []Obstacle
	for _, k := range k3s.Critical {
		a, known := own.Settings[k]
		b, theirs := master.Settings[k]
		if k == "cluster-dns" && !compareDNS(own.Settings, master.Settings) {
			continue
		}
		if known && theirs && a != b {
			out = append(out, Obstacle{Blocks: true, What: fmt.Sprintf("k3s has %s %q here and %q on the master", k, k3s.Truncated(a), k3s.Truncated(b)), Do: fixFor(own.server, k, b)})
		}
	}
	return out
}

// fixFor tells how to give a setting the value that it has on the master.
func fixFor(server *k3s.Settings, flag, value string) string {
	if value == "" && server != nil {
		return "remove `" + flag + "` from " + server.From(flag)
	}
	if strings.Contains(value, ",") {
		value = "[" + strings.ReplaceAll(value, ",", ", ") + "]"
	}
	if len(value) > 300 { // longer than that it cannot be copied from a terminal anyway
		value = k3s.Truncated(value)
	}
	return k3s.AdviseServer(server, flag+": "+value)
}

// compareDNS reports whether the address of the cluster's DNS can be compared. It follows from
// service-cidr if it is not set. relevo 0.1 reported 10.43.0.10 in that case, whatever the
// network.
func compareDNS(own, master map[string]string) bool {
	network := own["service-cidr"]
	old := network != "10.43.0.0/16" && (own["cluster-dns"] == "10.43.0.10" || master["cluster-dns"] == "10.43.0.10")
	return network == master["service-cidr"] && !old
}

func isAddr(s string) bool { _, err := netip.ParseAddr(s); return err == nil }
