//go:build e2e || bench

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const version = "0.1.0"

// node is a host with relevo.
type node struct{ *hosts.Host }

// cluster is a cluster as the README sets one up. n1, n2 and n3 are candidates, n4 only votes, and
// n1 ran the control plane before relevo was installed.
type cluster struct {
	t     *testing.T
	lab   *hosts.Lab
	kube  *hosts.Kube
	audit *hosts.Audit
	nodes []*node // begins with the master at the start of the test
	term  uint64  // of that master

	lacksPodNetwork bool // its kubelets are NotReady, which the status reports once they have had time to start
}

// longLease is for tests in which the master's agent restarts. The control plane goes on only if the agent is back before
// the fence: with the default lease in 3 to 4 s, which a busy machine does not always manage.
const longLease = 12 * time.Second

type options struct {
	ttl      time.Duration // of the lease; 0 = default
	grace    time.Duration // api.grace; 0 = default
	start    time.Duration // api.start_timeout; 0 = default
	bin      string        // program that replaces the package's; "" = none
	card     int           // size of each host's card in MB; 0 = unlimited
	extra    string        // more lines of configuration for all hosts
	sync     string        // candidate.replica.sync_interval, with async; "" = default
	async    bool          // the copy is not synchronous
	noKey    bool          // the configuration does not say whether it is, for a release that has no such key
	kine     bool          // kine listens on the LAN, for startKineWriters
	hot      bool          // standbys are hot
	etcd     bool          // the datastore is etcd instead of kine
	rehearse bool          // standbys rehearse by themselves, as by default
	// kubeadm makes the control plane
	kubeadm   bool
	apps      bool           // with kubeadm: the pods of applications can run; see newAppsCluster
	pods      bool           // with apps: n4 is a worker, and pod_failover is on
	etcdDir   string         // where kubeadm's etcd has its data; "" = default
	small     bool           // n1 and n2 are candidates, n3 only votes, and n4 is not a member
	pair      bool           // with small: there is no n3, and the gateway is the tiebreaker
	slowHosts bool           // with small: the members are slow hosts
	cards     bool           // the members have the cards of slow hosts, and no limits
	hosts     func(*cluster) // called after the hosts have booted
	k3s       string         // version of k3s as the control plane; "" = kine and kube-apiserver
	bare      func(*node)    // called with n1 after its control plane has started, before relevo is installed
}

// candidates returns the number of hosts that can be the master, from n1 on.
func (o options) candidates() int {
	if o.small {
		return 2
	}
	return 3
}

func (o options) lab() hosts.Options {
	return hosts.Options{Slow: o.profiles(), CardMB: o.card, Kube: o.k3s == "" && !o.kubeadm, K3s: o.k3s != "", Kubeadm: o.kubeadm, Apps: o.apps}
}

func (o options) rootOnCard() bool { return o.slowHosts || o.cards }

// profiles returns the limits of slow hosts.
func (o options) profiles() map[string]hosts.Profile {
	if !o.rootOnCard() {
		return nil
	}
	candidate := hosts.Profile{Cores: 0.4, MemoryMB: 900}
	if o.kubeadm || o.k3s != "" && hosts.RealK3s() != "" { // both ask for two processors and at least 1700 MB
		candidate = hosts.Profile{Cores: 0.8, MemoryMB: 1800}
	}
	if !o.small {
		return map[string]hosts.Profile{"n1": candidate, "n2": candidate, "n3": candidate, "n4": candidate}
	}
	return map[string]hosts.Profile{"n1": candidate, "n2": candidate, "n3": {Cores: 0.1, MemoryMB: 430}}
}

// units returns the units of the control plane, in their start order.
func (o options) units() []string {
	switch {
	case o.k3s != "":
		return []string{hosts.K3sUnit}
	case o.kubeadm:
		return []string{hosts.PodsUnit}
	}
	return hosts.Units
}

// allHot reports whether the standbys of all clusters are to be hot.
func allHot() bool { return os.Getenv("HOT") != "" }

// stepContext limits one command or request. All have the same generous limit: no test asserts how long a step takes.
func stepContext(t *testing.T) context.Context { return within(t, time.Minute) }

// within returns a context that limits a wait for some state, or a command that is known to take long.
func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), hosts.Stretch(d))
	t.Cleanup(cancel)
	return ctx
}

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newCluster sets up a cluster with the commands of the README, and waits until a failover is
// possible.
func newCluster(t *testing.T, o options) *cluster {
	t.Helper()
	deb := debFile(t, version)
	c := &cluster{t: t, lab: hosts.NewLab(t, o.lab()), lacksPodNetwork: o.kubeadm && !o.apps}
	c.setUp(o, deb)
	return c
}

// startAudit records which hosts run the control plane until the test ends, and fails if two did at
// the same time.
func (c *cluster) startAudit(units ...string) {
	c.audit = c.lab.Audit(units...)
	t := c.t
	t.Cleanup(func() {
		if _, err := c.audit.Stop(); err != nil {
			t.Error(err)
		}
		t.Log(c.audit)
	})
}

// startAuditFor starts the audit that suits the hosts. A slow one may be unable to end a process, so there the test
// fails if two hosts answer, for the API or for the virtual IP.
func (c *cluster) startAuditFor(o options) {
	if !o.rootOnCard() {
		c.startAudit(o.units()...)
		return
	}
	c.startObserver(c.nodes[:o.candidates()]...)
}

// startObserver probes the candidates until the test ends, and fails if two answered as the master.
func (c *cluster) startObserver(candidates ...*node) {
	t := c.t
	observer, err := c.lab.Observe(c.kube, c.hostsOf(candidates...)...)
	ok(t, err)
	t.Cleanup(func() {
		if err := observer.Stop(); err != nil {
			t.Error(err)
		}
		t.Log(observer)
	})
}

func (c *cluster) setUp(o options, deb string) {
	t, lab := c.t, c.lab
	t.Helper()
	begin, last := time.Now(), time.Now()
	var took []string
	step := func(what string) {
		took = append(took, fmt.Sprintf("%s %.1f", what, time.Since(last).Seconds()))
		last = time.Now()
	}
	names := []string{"n1", "n2", "n3", "n4"}
	if o.pair {
		names = []string{"n1", "n2", "n4"}
	}
	hs, err := lab.AddHosts(t.Context(), names...)
	ok(t, err)
	for _, h := range hs {
		c.nodes = append(c.nodes, &node{h})
	}
	ok(t, lab.Boot(within(t, 2*time.Minute)))
	step("boot")
	if o.small {
		c.nodes = c.nodes[:len(names)-1]
	}
	if o.hosts != nil {
		o.hosts(c)
	}
	var g errgroup.Group
	ctx := within(t, 20*time.Minute)
	install := func() error { return c.install(ctx, o, deb) }
	if o.bare == nil {
		g.Go(install) // while the API server starts
	}
	units := o.units()
	if o.k3s != "" {
		c.kube, err = lab.InstallK3s(ctx, o.k3s, hs[:o.candidates()]...)
	} else if o.pods {
		c.kube, err = lab.InstallKubeadm(ctx, hs...)
	} else if o.kubeadm {
		c.kube, err = lab.InstallKubeadm(ctx, hs[:o.candidates()]...)
	} else {
		if o.kine {
			for _, h := range hs[:o.candidates()] {
				ok(t, h.WriteFile(ctx, "/etc/systemd/system/kine.service.d/50-lan.conf", []byte(hosts.KineOnLAN), 0o644))
			}
		}
		if o.etcd {
			ok(t, lab.ReplaceKineByEtcd(ctx, hs[:o.candidates()]...))
		}
		c.kube, err = lab.InstallKube(ctx, hs[:o.candidates()]...)
	}
	ok(t, err)
	ok(t, hs[0].WaitUnit(stepContext(t), units[len(units)-1], "active"))
	step("control plane")
	if o.bare != nil {
		o.bare(c.nodes[0])
		g.Go(install)
	}
	c.startAuditFor(o)
	ok(t, g.Wait())
	for _, n := range c.nodes {
		_, err := n.Run(ctx, "systemctl", "start", "--no-block", "relevo.service")
		ok(t, err)
	}
	step("the rest of the package")
	c.waitReady(2*time.Minute, "n1", 1)
	step("ready")
	t.Logf("set up in %.1f s: %s", time.Since(begin).Seconds(), strings.Join(took, ", "))
	c.term = 1
	if o.k3s == "" && !o.kubeadm {
		checkAdopted(t, c.nodes[0])
	}
	if o.slowHosts {
		ok(t, lab.Throttle(ctx))
	}
	if o.cards {
		for _, n := range c.nodes {
			n.must(t, "sync -f /") // or the first fault would undo the set-up
		}
	}
}

// install installs and configures relevo on all hosts, and makes them members. It starts no agent.
func (c *cluster) install(ctx context.Context, o options, deb string) error {
	g, gctx := errgroup.WithContext(ctx)
	for i, n := range c.nodes {
		g.Go(func() error {
			if err := c.installDeb(gctx, n, deb); err != nil {
				return err
			}
			if o.bin != "" {
				if err := n.CopyIn(gctx, o.bin, "/usr/bin/relevo", 0o755); err != nil {
					return err
				}
			}
			return n.WriteFile(gctx, "/etc/relevo/relevo.yaml", []byte(config(n.Name, i < o.candidates(), o)), 0o640)
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	n1 := c.nodes[0]
	if _, err := n1.Run(ctx, "relevo", "init", "--no-start"); err != nil {
		return err
	}
	for _, n := range c.nodes[1:] {
		invitation, err := n1.inviteServer(ctx, n)
		if err == nil {
			err = n.pipe(ctx, strings.NewReader(invitation), "relevo", "join", "-")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkAdopted checks that relevo did not restart the API server that it found.
func checkAdopted(t *testing.T, n1 *node) {
	t.Helper()
	out, err := n1.Run(stepContext(t), "systemctl", "show", "--property=NRestarts,ActiveEnterTimestampMonotonic", "kube-apiserver.service")
	ok(t, err)
	agent, err := n1.Run(stepContext(t), "systemctl", "show", "--property=ExecMainStartTimestampMonotonic", "--value", "relevo.service")
	ok(t, err)
	var restarts, since, relevo int64
	for l := range strings.FieldsSeq(out) {
		fmt.Sscanf(l, "NRestarts=%d", &restarts)
		fmt.Sscanf(l, "ActiveEnterTimestampMonotonic=%d", &since)
	}
	fmt.Sscan(agent, &relevo)
	if restarts != 0 || since == 0 || relevo == 0 || since > relevo {
		t.Errorf("adoption restarted the API server: %q, relevo started at %s", out, agent)
	}
}

const withTiebreaker = "tiebreaker: gateway\n"

func config(name string, candidate bool, o options) string {
	var b strings.Builder
	fmt.Fprintf(&b, "cluster: home\nnode: %s\n", name)
	if o.ttl > 0 {
		fmt.Fprintf(&b, "lease_ttl: %v\n", o.ttl)
	}
	if o.pair {
		b.WriteString(withTiebreaker)
	}
	b.WriteString(o.extra)
	limits := ""
	if o.grace > 0 {
		limits += fmt.Sprintf("      grace: %v\n", o.grace)
	}
	if o.start > 0 {
		limits += fmt.Sprintf("      start_timeout: %v\n", o.start)
	}
	datastore := "{kind: kine, path: " + hosts.Datastore + "}"
	if o.etcd {
		datastore = "{kind: etcd}"
	}
	kind := "k3s"
	if o.kubeadm {
		kind = "kubeadm"
	}
	if o.kubeadm && o.etcdDir != "" && name != "n1" { // as `join` writes it
		kind += ", datastore: {path: " + o.etcdDir + "}"
	}
	switch {
	case candidate && (o.k3s != "" || o.kubeadm):
		fmt.Fprintf(&b, "candidate:\n  control_plane: {kind: %s}\n  vip: {address: %s/%d, port: %d}\n", kind, hosts.VIP, hosts.Prefix, hosts.APIPort)
	case candidate:
		fmt.Fprintf(&b, `candidate:
  control_plane:
    kind: units
    units: [%s]
    datastore: %s
    identity: [%s]
    api:
      url: https://127.0.0.1:%d
      ca_file: /etc/kubernetes/pki/ca.crt
      token_file: /etc/kubernetes/relevo.token
%[7]s  vip: {address: %[5]s/%[6]d, port: %[4]d}
`, strings.Join(hosts.Units, ", "), datastore, strings.Join(hosts.Identity, ", "), hosts.APIPort, hosts.VIP, hosts.Prefix, limits)
	}
	if candidate && (o.hot || allHot() && !o.rootOnCard()) {
		b.WriteString("  hot_standby: on\n")
	}
	if candidate && !o.rehearse && (!slow || o.rootOnCard()) { // each rehearsal starts an API server
		b.WriteString("  rehearsal: {every: off}\n")
	}
	if candidate && o.pods {
		b.WriteString("  pod_failover: true\n")
	}
	if candidate && o.sync != "" {
		fmt.Fprintf(&b, "  replica: {synchronous: false, sync_interval: %s}\n", o.sync)
	} else if candidate && !o.noKey {
		b.WriteString(synchronousKey(!o.async))
	}
	return b.String()
}

// pipe runs a command with in as its stdin.
func (n *node) pipe(ctx context.Context, in io.Reader, args ...string) error {
	cmd, release, err := n.Command(ctx, args...)
	if err != nil {
		return err
	}
	defer release()
	cmd.Stdin = in
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %s: %w: %s", n.Name, strings.Join(args, " "), err, out)
	}
	return nil
}

// ask runs `relevo ARGS -o json` on a host and decodes the answer. Exit status 3 is no error: it
// means that there are problems.
func (n *node) ask(ctx context.Context, v any, args ...string) error {
	out, err := n.Run(ctx, append([]string{"relevo"}, append(args, "-o", "json")...)...)
	var exit *exec.ExitError
	if err != nil && !(errors.As(err, &exit) && exit.ExitCode() == 3) {
		return err
	}
	err = json.Unmarshal([]byte(out), v)
	if s, isStatus := v.(*api.Status); isStatus {
		overlookClockJump(s)
	}
	return err
}

// agent returns a client for the socket of the host's agent.
func (n *node) agent() (*api.Client, error) {
	spareEmulator()
	socket, err := n.Path("/run/relevo/relevo.sock")
	if err != nil {
		return nil, err
	}
	return api.NewClient(socket), nil
}

// status asks the agent as `relevo status` does. Tests do that all the time, and starting the program would take more
// of the processors than the hosts do.
func (n *node) status(ctx context.Context) (api.Status, error) {
	client, err := n.agent()
	if err != nil {
		return api.Status{}, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	s, err := client.Status(ctx)
	overlookClockJump(&s)
	return s, err
}

// acknowledge permits automatic failovers again after too many.
func (c *cluster) acknowledge(t *testing.T) {
	_, err := c.voter().Run(stepContext(t), "relevo", "acknowledge")
	if err != nil && !strings.Contains(err.Error(), "already") {
		t.Log(err)
	}
}

// run runs a subtest, which gets the failures of c's methods.
func (c *cluster) run(name string, f func(t *testing.T)) {
	outer := c.t
	defer func() { c.t = outer }()
	outer.Run(name, func(t *testing.T) {
		c.t = t
		f(t)
	})
}

// runSlow is run for a subtest that .ci/run leaves to a shard.
func (c *cluster) runSlow(name string, f func(t *testing.T)) {
	if !leavesOut(c.t, name) {
		c.run(name, f)
	}
}

// node returns the host with a name.
func (c *cluster) node(name string) *node {
	return c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return n.Name == name })]
}

// hostsOf returns the nodes as hosts of the lab.
func (c *cluster) hostsOf(nodes ...*node) []*hosts.Host {
	var out []*hosts.Host
	for _, n := range nodes {
		out = append(out, n.Host)
	}
	return out
}

func containsField(text, field string) bool { return slices.Contains(strings.Fields(text), field) }

// spareEmulator slows a poll down if the lab has an emulated machine, to which most questions are passed on.
func spareEmulator() {
	const pause = 400 * time.Millisecond
	time.Sleep(hosts.Stretch(pause) - pause)
}
