package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/util/durable"
)

// Init creates a cluster. It holds what `relevo init` is told, its state, and the parts of the host that tests
// replace.
type Init struct {
	Paths
	Dialogue
	Cluster, Node, Vip string
	VoteOnly, NoStart  bool
	Another            bool // create a cluster even if there is one on this network
	Force              bool // restore a backup even if a check of this host fails

	// NoToken leaves out the first token, which would end up in a script's log.
	NoToken bool

	backend string          // mDNS backend for the search; "" = no search
	near    []api.Neighbour // clusters that were found on this network
	race    race
	k3s     k3sFiles
	// tells means that hosts which join are told the units of the control plane here.
	tells bool
	// deploys means that this host has k3s or no Kubernetes, so `relevo deploy` does the rest.
	deploys bool

	Neighbours func(ctx context.Context, backend string) []api.Neighbour // searches until ctx ends
	again      time.Duration                                             // lookAgain
	begin      func(ctx context.Context, backend, node, init string) founding
	Look       func(ctx context.Context) detect.Found
	runs       func(ctx context.Context, units []string) ([]string, error) // returns the units that run
	survey     func(ifname string) (detect.Network, error)
	whoHas     func(ctx context.Context, ifname string, ip netip.Addr) (string, error)
	memberAt   func(ctx context.Context, addr string) (peer.Membership, error) // nil = no host is asked
	systemd    func() bool
	Try        func(ctx context.Context, c *config.Config) error // nil = the control plane is not tried
	InMemory   func(folder string) (string, error)               // where a directory lies; nil = it is not asked
}

// NewInit returns one with the parts of this host.
func NewInit() Init {
	return Init{Neighbours: services.Neighbours, again: lookAgain, begin: beginFounding, Look: host.DetectKubernetes, runs: UnitsThatRun, survey: host.SurveyNetwork, whoHas: host.WhoHas, memberAt: peer.MemberAt, systemd: SystemdRuns, Try: host.CheckControlPlane, k3s: newK3sFiles()}
}

// End withdraws the announcement that a cluster is being created here.
func (f *Init) End() { f.race.End() }

// Run creates the cluster, and starts its agent if it can. Call End when the agent announces the cluster.
func (f *Init) Run(ctx context.Context) (started bool, err error) {
	p, err := f.resolve()
	if err != nil {
		return false, err
	}
	f.Config = p.Config
	f.k3s.Dialogue = f.Dialogue
	if id, err := peer.Load(p.PKI); err == nil {
		return false, p.alreadyMember(id)
	}
	if f.InMemory != nil {
		if what, _ := p.forgotten(f.InMemory); what != "" {
			return false, fmt.Errorf("nothing was founded: %s, also the cluster; %s", what, detect.StateAdvice)
		}
	}
	if err := f.prepare(ctx, p); err != nil {
		return false, fmt.Errorf("nothing was founded: %w", err)
	}
	if err := p.create(f.Out, f.Cluster, f.Node); err != nil {
		return false, err
	}
	if err := f.k3s.carryOut(ctx); err != nil {
		return false, err
	}
	// relevo.service uses the default configuration, so it cannot run with another one.
	if f.NoStart || p.Config != config.DefaultPath || !f.systemd() {
		f.Say("Next:")
		if c, _ := p.described(); c == nil && p.candidate == "" && !f.VoteOnly {
			f.Say("  - If this host can run the control plane, describe it in %s, under `candidate:`.", p.Config)
		}
		f.Say("  - sudo systemctl enable --now relevo")
		f.Say("  - sudo relevo token create, which prints the command for another host; add --server for a candidate")
		return false, nil
	}
	if err := StartAgent(ctx); err != nil {
		return false, err
	}
	if c, err := config.Load(p.Config); err == nil {
		f.tells = c.Candidate.Shared() != ""
	}
	return true, nil
}

// prepare makes sure that this host should create a cluster, and asks for what the configuration
// needs. It changes nothing.
func (f *Init) prepare(ctx context.Context, p *target) (err error) {
	if err := checkIPv4(p, f.survey); err != nil {
		return err
	}
	found := f.Look(ctx)
	f.deploys = found.Kind == detect.K3sServer || found.Kind == detect.Nothing && !f.VoteOnly
	if err := f.checkHost(ctx, p, found); err != nil {
		return err
	}
	described, where := p.described()
	if described != nil {
		if err := OutsideVIP(described, f.survey); err != nil {
			return fmt.Errorf("%s: %w", where, err)
		}
	}
	f.race = f.enter(ctx, p)
	if err := f.lookAround(ctx, p); err != nil {
		return err
	}
	neighboursNow := f.looking(ctx)
	if described == nil {
		err = f.propose(ctx, p, found)
	} else if err = f.checkConfiguredVIP(ctx, described); err == nil {
		err = f.askName(p)
	}
	if err == nil {
		err = f.tryControlPlane(ctx, p)
	}
	if now := neighboursNow(); err == nil {
		err = f.checkNewNeighbours(now)
	}
	if err == nil {
		err = f.decide(f.race)
	}
	return err
}

// checkHost refuses a host whose control plane is on another host, or cannot be managed. The
// first host of a cluster becomes its master, if necessary with an empty datastore: on a worker
// that would start a second control plane beside the one that it belongs to.
func (f *Init) checkHost(ctx context.Context, p *target, found detect.Found) error {
	const votes = "to create a cluster in which this host only votes, use --vote-only"
	const there = "run `sudo relevo init` on the host that has the control plane, and `sudo relevo join TOKEN` here"
	if described, where := p.described(); described != nil {
		c := described.Candidate
		if f.Vip != "" && (p.existing != nil || !f.agreesWith(c)) {
			return fmt.Errorf("--vip has no effect, since %s exists already: set candidate.vip there instead", where)
		}
		if c == nil {
			return nil
		}
		if f.VoteOnly {
			return fmt.Errorf("--vote-only contradicts %s, which makes this host a candidate: remove the section `candidate:` there", where)
		}
		if own, err := f.runs(ctx, c.ControlPlane.Units); err != nil || len(own) > 0 {
			return err
		}
		standby, err := f.runs(ctx, c.ControlPlane.StandbyUnits)
		if err != nil {
			return err
		}
		if len(standby) == 0 {
			return f.confirmEmpty(c.ControlPlane.Datastore.Data(), there)
		}
		units := strings.Join(standby, " ")
		return fmt.Errorf("this host runs %s, so it belongs to a control plane on another host: %s; if that control plane is lost for good, run `sudo systemctl stop %[1]s` first", units, there)
	}
	switch {
	case f.VoteOnly:
		return nil
	case found.Worker():
		if found.VIP().IsValid() {
			return fmt.Errorf("this host is %s, and its server is at %s: %s; %s", found.What, found.VIP(), there, votes)
		}
		return fmt.Errorf("this host is %s: %s; %s", found.What, there, votes)
	case found.New:
		return fmt.Errorf("this host has %s, but %s does not exist, so it has never run: %s; if there is no other control plane, start this one once, then run this command again; %s", found.What, found.Datastore, there, votes)
	case found.Problem != "":
		return fmt.Errorf("this host has %s, which relevo cannot manage: %s (%s); %s", found.What, found.Problem, found.Do, votes)
	}
	return nil
}

// confirmEmpty asks whether the control plane may start with an empty datastore. If there is none
// on this host, the configuration may have been copied from the host that has the data.
func (f *Init) confirmEmpty(datastore, elsewhere string) error {
	if _, err := os.Stat(datastore); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	f.Say("%s does not exist yet: unless another candidate has data, this host starts the control plane\nwith an empty datastore after a minute.", datastore)
	if f.In == nil {
		return nil
	}
	isNew, err := f.askYes("Is this control plane new", "no")
	if err == nil && !isNew {
		err = errors.New(elsewhere)
	}
	return err
}

// propose prints what was found on this host, and asks for the name of the cluster and the
// virtual IP.
func (f *Init) propose(ctx context.Context, p *target, found detect.Found) error {
	f.Say("This host: %s.", found.What)
	if found.Problem != "" {
		f.Say("  %s: %s.", found.Problem, found.Do)
	}
	if found.VoteOnly != "" {
		f.Say("  It can vote, but never be the master: %s.", found.VoteOnly)
	}
	if err := f.askName(p); err != nil {
		return err
	}
	if !found.Candidate() || f.VoteOnly {
		if found.Candidate() {
			f.Say("It only votes, because of --vote-only.")
		}
		if f.Vip != "" && f.Vip != "none" {
			f.Say("  --vip is ignored: only a master has the virtual IP, and this host is none. `relevo deploy k3s` takes it, too.")
		}
		return nil
	}
	f.Vip = cmp.Or(f.Vip, p.dropIns.Written("candidate.vip.address"))
	vip, err := f.chooseVIP(ctx, found)
	if err != nil {
		return err
	}
	text, complete := found.CandidateYAML(vip, detect.NewCluster)
	p.candidate = text
	if !complete {
		f.Say("The credentials for the API server were not found: complete the section `candidate:` in %s.", p.Config)
		return nil
	}
	f.Say("It can be the master.")
	return f.k3s.propose(found, vip.Addr(), f.survey)
}

// askName asks for the name of the cluster, unless a flag or a file has it.
func (f *Init) askName(p *target) (err error) {
	if cmp.Or(f.Cluster, p.settings().Cluster) == "" && (f.Yes || f.In != nil) {
		f.Cluster, err = f.ask("Name of the cluster", f.freeName("home"), f.checkName)
	}
	return err
}

// create writes the configuration, the bootstrap marker and the keys of a new cluster. If a step
// fails, it removes what it has written.
func (p *target) create(out io.Writer, cluster, node string) error {
	cluster = cmp.Or(cluster, p.settings().Cluster)
	node = cmp.Or(node, p.settings().Node)
	if cluster == "" {
		return errors.New("the cluster needs a name: run for instance `sudo relevo init --cluster home`")
	}
	if err := peer.ValidCluster(cluster); err != nil {
		return fmt.Errorf("create the cluster: %w; choose another name with --cluster", err)
	}
	node, err := OwnName(node, os.Hostname)
	if err != nil {
		return err
	}
	if err := p.checkConfig(cluster, node); err != nil {
		return err
	}
	if id, err := peer.Load(p.PKI); err == nil {
		return p.alreadyMember(id)
	}
	if err := p.setEarlierClusterAside(out); err != nil {
		return err
	}
	// The certificates come last: a host that has them has everything else.
	var undo []func()
	fail := func(err error) error {
		for _, f := range undo {
			f()
		}
		return err
	}
	p.port = config.NewGossipPort
	if err := p.writeConfig(cluster, node); err != nil {
		return err
	}
	if p.written {
		undo = append(undo, func() { os.Remove(p.Config) })
	}
	marker := filepath.Join(p.Data, BootstrapMarker)
	if err := os.MkdirAll(p.Data, 0o700); err != nil {
		return fail(fmt.Errorf("create the data directory: %w", err))
	}
	if _, err := os.Lstat(marker); err != nil {
		undo = append(undo, func() { os.Remove(marker) })
		if err := durable.New(marker, []byte("The agent on this host founds the vote of cluster "+cluster+".\n"), 0o600); err != nil {
			return fail(fmt.Errorf("mark this host as the first member: %w", err))
		}
	}
	id, err := peer.Init(p.PKI, p.Gossip, cluster, node)
	if err != nil {
		return fail(err)
	}
	fmt.Fprintf(out, "Created the cluster %s (%.8s…). This host is %s, its first member.\n\n", id.Cluster(), id.ClusterID(), id.Node())
	fmt.Fprintf(out, "  keys           %s and %s\n", p.PKI, p.Gossip)
	fmt.Fprintf(out, "                 Keep a copy of both in a safe place: anyone who has them can add hosts.\n")
	fmt.Fprintf(out, "  configuration  %s (%s)\n\n", p.Config, p.configState())
	return nil
}

// alreadyMember refuses to create a cluster on a host that has the keys of one.
func (p *target) alreadyMember(id *peer.Identity) error {
	advice := "`sudo relevo token create` lets other hosts join"
	was, _ := peer.Earlier(p.PKI, p.Gossip)
	if _, removed := membership.Left(p.Data, was); removed != "" {
		advice = "it takes no part in that cluster any more: `sudo relevo join TOKEN` joins again; to create a new cluster, run `sudo apt purge relevo`, which deletes its keys and its replica, and install the package again"
	}
	return fmt.Errorf("%w: it is %s in %s, according to %s; %s", peer.ErrExists, id.Node(), id.Cluster(), p.PKI, advice)
}

// setEarlierClusterAside empties the data directory of a host whose keys were deleted. With the vote and the term of
// the earlier cluster, the agent would not adopt the control plane.
func (p *target) setEarlierClusterAside(out io.Writer) error {
	if _, err := os.Stat(filepath.Join(p.Data, cluster.QuorumDir)); err != nil || len(peer.Present(p.PKI)) > 0 {
		return nil
	}
	dirs, err := p.setAside(peer.Membership{}, func(string) bool { return true }, false)
	if err != nil {
		return fmt.Errorf("move the state of an earlier cluster out of %s: %w", p.Data, err)
	}
	fmt.Fprintf(out, "The state of an earlier cluster was moved to %s.\n", strings.Join(dirs, " and "))
	return nil
}
