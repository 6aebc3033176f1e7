package main

import (
	"bufio"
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

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/util/durable"
)

// initFlags holds the flags of `relevo init`, its state, and the parts of the host that tests
// replace.
type initFlags struct {
	pathFlags
	cluster, node, vip     string
	voteOnly, yes, noStart bool
	another                bool // create a cluster even if there is one on this network

	in      *bufio.Reader // nil = there is no terminal to ask on
	out     io.Writer
	backend string          // mDNS backend for the search; "" = no search
	near    []api.Neighbour // clusters that were found on this network
	race    race
	k3s     k3sFiles
	// tells means that hosts which join are told the units of the control plane here.
	tells bool

	neighbours func(ctx context.Context, backend string) []api.Neighbour // searches until ctx ends
	again      time.Duration                                             // lookAgain
	begin      func(ctx context.Context, backend, node, init string) founding
	look       func(ctx context.Context) detect.Found
	runs       func(ctx context.Context, units []string) ([]string, error) // returns the units that run
	survey     func(ifname string) (detect.Network, error)
	whoHas     func(ctx context.Context, ifname string, ip netip.Addr) (string, error)
	systemd    func() bool
	try        func(ctx context.Context, c *config.Config) error // nil = the control plane is not tried
	inMemory   func(folder string) (string, error)               // where a folder lies; nil = it is not asked
}

func newInitCommand(a *app) *cobra.Command {
	return initCommand(a, initFlags{neighbours: services.Neighbours, again: lookAgain, begin: beginFounding, look: lookHere, runs: unitsThatRun, survey: host.Survey, whoHas: host.WhoHas, systemd: systemdRuns, try: host.Try, k3s: newK3sFiles()})
}

func initCommand(a *app, f initFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create a cluster on this host",
		Long: "Create a cluster on this host. The command looks at the host (k3s, kubeadm, other units,\n" +
			"or no Kubernetes) and its network, tells whether the host can be the master, and proposes\n" +
			"a free virtual IP. It creates the cluster's certificate authority, this host's certificate\n" +
			"and the gossip key, writes a configuration if there is none, and starts the agent. A\n" +
			"running control plane is adopted and keeps running. If k3s needs other settings for the\n" +
			"virtual IP, they are shown, and written if you agree.\n\n" +
			"Run it on the current master. On a worker, and on a host whose control plane relevo cannot\n" +
			"manage, it needs --vote-only.\n\n" +
			"On a terminal it asks for what it cannot detect. Nothing that exists is overwritten.\n\n" +
			"If another cluster is announced on this network, you probably want to join that one. A\n" +
			"second cluster is created only if you confirm it, or with --another; --yes is not enough.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			f.out = cmd.OutOrStdout()
			if f.config == config.DefaultPath { // else it is a trial that need not outlive a boot
				f.inMemory = here
			}
			if !f.yes {
				f.in = interactive(cmd.InOrStdin())
			}
			return asRoot(f.run(cmd.Context(), a))
		},
	}
	cmd.Flags().StringVar(&f.cluster, "cluster", "", "`name` of the cluster: a-z, 0-9 and - (default: from the configuration, or home)")
	cmd.Flags().StringVar(&f.node, "node", "", "`name` of this host in the cluster (default: from the configuration, or the host name)")
	cmd.Flags().StringVar(&f.vip, "vip", "", "virtual IP, the `address` that moves with the master, or none (default: a free one)")
	cmd.Flags().BoolVar(&f.voteOnly, "vote-only", false, "this host only votes, and never runs the control plane")
	cmd.Flags().BoolVar(&f.another, "another", false, "create a cluster even if there is one on this network")
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask, and accept all proposals")
	cmd.Flags().BoolVar(&f.noStart, "no-start", false, "do not start the agent")
	f.add(cmd, true)
	return cmd
}

func (f *initFlags) say(format string, args ...any) { fmt.Fprintf(f.out, format+"\n", args...) }

func (f *initFlags) ask(text, proposal string, check func(string) error) (string, error) {
	return ask(f.in, f.out, text, proposal, check)
}

func (f *initFlags) run(ctx context.Context, a *app) error {
	p, err := f.resolve()
	if err != nil {
		return err
	}
	f.k3s.in, f.k3s.out, f.k3s.yes = f.in, f.out, f.yes
	if id, err := peer.Load(p.pki); err == nil && f.cluster == "" {
		return fmt.Errorf("%w: it is %s in %s, according to %s; `sudo relevo token create` lets other hosts join", peer.ErrExists, id.Node(), id.Cluster(), p.pki)
	}
	if f.inMemory != nil {
		if what, _ := p.forgotten(f.inMemory); what != "" {
			return fmt.Errorf("nothing was founded: %s, also the cluster; %s", what, detect.StateAdvice)
		}
	}
	if err := f.prepare(ctx, p); err != nil {
		return fmt.Errorf("nothing was founded: %w", err)
	}
	defer f.race.End()
	if err := p.create(f.out, f.cluster, f.node); err != nil {
		return err
	}
	if err := f.k3s.carryOut(ctx); err != nil {
		return err
	}
	// relevo.service uses the default configuration, so it cannot run with another one.
	if f.noStart || p.config != config.DefaultPath || !f.systemd() {
		f.say("Next:")
		if p.existing == nil && p.candidate == "" && !f.voteOnly {
			f.say("  - If this host can run the control plane, describe it in %s, under `candidate:`.", p.config)
		}
		f.say("  - sudo systemctl enable --now relevo")
		f.say("  - sudo relevo token create, which prints the command for the other hosts")
		f.offerEndpoint(ctx, a, p.config, false)
		return nil
	}
	if err := startAgent(ctx); err != nil {
		return err
	}
	f.offerEndpoint(ctx, a, p.config, true)
	f.offerKubeconfig(ctx, a, p.config)
	if c, err := config.Load(p.config); err == nil {
		f.tells = c.Candidate.Shared() != ""
	}
	return f.welcome(ctx, a)
}

// prepare makes sure that this host should create a cluster, and asks for what the configuration
// needs. It changes nothing.
func (f *initFlags) prepare(ctx context.Context, p *setup) (err error) {
	found := f.look(ctx)
	if err := f.checkHost(ctx, p, found); err != nil {
		return err
	}
	if p.existing != nil {
		if err := outsideVIP(p.existing, f.survey); err != nil {
			return fmt.Errorf("%s: %w", p.config, err)
		}
	}
	f.race = f.enter(ctx, p)
	defer func() {
		if err != nil {
			f.race.End()
		}
	}()
	if err := f.lookAround(ctx, p); err != nil {
		return err
	}
	neighboursNow := f.looking(ctx)
	if p.existing == nil {
		err = f.propose(ctx, p, found)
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
func (f *initFlags) checkHost(ctx context.Context, p *setup, found detect.Found) error {
	const votes = "to create a cluster in which this host only votes, use --vote-only"
	const there = "run `sudo relevo init` on the host that has the control plane, and `sudo relevo join TOKEN` here"
	if p.existing != nil {
		c := p.existing.Candidate
		if f.vip != "" {
			return fmt.Errorf("--vip has no effect, since %s exists already: set candidate.vip there instead", p.config)
		}
		if c == nil {
			return nil
		}
		if f.voteOnly {
			return fmt.Errorf("--vote-only contradicts %s, which makes this host a candidate: remove the section `candidate:` there", p.config)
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
	case f.voteOnly:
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
func (f *initFlags) confirmEmpty(datastore, elsewhere string) error {
	if _, err := os.Stat(datastore); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	f.say("%s does not exist yet: unless another candidate has data, this host starts the control plane\nwith an empty datastore after a minute.", datastore)
	if f.in == nil {
		return nil
	}
	answer, err := f.ask("Is this control plane new", "no", yesOrNo)
	if err == nil && !isYes(answer) {
		err = errors.New(elsewhere)
	}
	return err
}

// propose prints what was found on this host, and asks for the name of the cluster and the
// virtual IP.
func (f *initFlags) propose(ctx context.Context, p *setup, found detect.Found) error {
	f.say("This host: %s.", found.What)
	if found.Problem != "" {
		f.say("  %s: %s.", found.Problem, found.Do)
	}
	if found.VoteOnly != "" {
		f.say("  It can vote, but never be the master: %s.", found.VoteOnly)
	}
	if f.cluster == "" && (f.yes || f.in != nil) {
		var err error
		if f.cluster, err = f.ask("Name of the cluster", f.freeName("home"), f.checkName); err != nil {
			return err
		}
	}
	if !found.Candidate() || f.voteOnly {
		if found.Candidate() {
			f.say("It only votes, because of --vote-only.")
		}
		if f.vip != "" && f.vip != "none" {
			f.say("  --vip is ignored: only a master has the virtual IP, and this host cannot be one.")
		}
		return nil
	}
	vip, err := f.chooseVIP(ctx, found)
	if err != nil {
		return err
	}
	text, complete := found.CandidateYAML(vip)
	p.candidate = text
	if !complete {
		f.say("The credentials for the API server were not found: complete the section `candidate:` in %s.", p.config)
		return nil
	}
	f.say("It can be the master.")
	return f.k3s.propose(found, vip.Addr(), f.survey)
}

// create writes the configuration, the bootstrap marker and the keys of a new cluster. If a step
// fails, it removes what it has written.
func (p *setup) create(out io.Writer, cluster, node string) error {
	if p.existing != nil {
		cluster, node = cmp.Or(cluster, p.existing.Cluster), cmp.Or(node, p.existing.Node)
	}
	if cluster == "" {
		return errors.New("the cluster needs a name: run for instance `sudo relevo init --cluster home`")
	}
	if err := peer.ValidCluster(cluster); err != nil {
		return fmt.Errorf("create the cluster: %w; choose another name with --cluster", err)
	}
	node, err := ownName(node, os.Hostname)
	if err != nil {
		return err
	}
	if err := p.checkConfig(cluster, node); err != nil {
		return err
	}
	if id, err := peer.Load(p.pki); err == nil {
		return fmt.Errorf("%w: it is %s in %s, according to %s; `sudo relevo token create` lets other hosts join", peer.ErrExists, id.Node(), id.Cluster(), p.pki)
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
		undo = append(undo, func() { os.Remove(p.config) })
	}
	marker := filepath.Join(p.data, bootstrapMarker)
	if err := os.MkdirAll(p.data, 0o700); err != nil {
		return fail(fmt.Errorf("create the data directory: %w", err))
	}
	if _, err := os.Lstat(marker); err != nil {
		undo = append(undo, func() { os.Remove(marker) })
		if err := durable.New(marker, []byte("The agent on this host founds the vote of cluster "+cluster+".\n"), 0o600); err != nil {
			return fail(fmt.Errorf("mark this host as the first member: %w", err))
		}
	}
	id, err := peer.Init(p.pki, p.gossip, cluster, node)
	if err != nil {
		return fail(err)
	}
	fmt.Fprintf(out, "Created the cluster %s (%.8s…). This host is %s, its first member.\n\n", id.Cluster(), id.ClusterID(), id.Node())
	fmt.Fprintf(out, "  keys           %s and %s\n", p.pki, p.gossip)
	fmt.Fprintf(out, "                 Keep a copy of both in a safe place: anyone who has them can add hosts.\n")
	fmt.Fprintf(out, "  configuration  %s (%s)\n\n", p.config, p.configState())
	return nil
}
