package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/avahi"
)

// Join adds this host to a cluster. It holds what `relevo join` is told, and the parts of the host that tests replace.
type Join struct {
	Dialogue
	Node    string
	Address []string
	Wait    time.Duration
	NoStart bool
	atBoot  bool // the caller starts the agent
	Leave   bool // leave the cluster of an earlier membership
	// Candidate makes this host a candidate even if parts of the control plane are missing here.
	Candidate bool

	host localHost
	k3s  k3sFiles
	find func(ctx context.Context, cfg *config.Config, t peer.Token) []string // looks for members
	look func(ctx context.Context) detect.Found
	// lacks lists the files of the master's units that are missing here.
	lacks func(ctx context.Context, units []peer.UnitFiles) []string
}

// NewJoin returns one with the parts of this host.
func NewJoin() Join {
	return Join{Wait: 20 * time.Second, find: findMembers, look: host.DetectKubernetes, lacks: lackingHere, host: newLocalHost(), k3s: newK3sFiles()}
}

// Run joins with args: the words of a token, the name of a file, or - for stdin. It reports whether it has changed
// something, which on a member it normally does not.
func (j Join) Run(ctx context.Context, f Paths, args []string, stdin io.Reader) (changed bool, err error) {
	j.k3s.Dialogue = j.Dialogue
	p, err := f.resolve()
	if err != nil {
		return false, err
	}
	if err := checkIPv4(p, host.SurveyNetwork); err != nil && !j.atBoot { // at boot DHCP may be slower
		return false, fmt.Errorf("nothing was changed: %w", err)
	}
	from := args[0]
	text := strings.Join(args, " ")
	if !peer.LooksLikeToken(text) {
		if len(args) > 1 {
			return false, fmt.Errorf("%q is not a token: give one token or one file", text)
		}
		b, err := readInvitation(stdin, from)
		if errors.Is(err, fs.ErrNotExist) {
			return false, fmt.Errorf("%q is neither a file nor a complete token, which has %d letters and digits: `relevo token create` on a server prints one", from, peer.TokenLetters)
		}
		if err != nil {
			return false, err
		}
		file, err := readJoinFile(b)
		if err == nil {
			err = j.take(file.flags)
		}
		if err != nil {
			return false, fmt.Errorf("read %s: %w", map[bool]string{true: "the standard input", false: from}[from == "-"], err)
		}
		if text = file.secret; !peer.LooksLikeToken(text) {
			return j.byInvitation(ctx, p, []byte(text), from)
		}
	}
	t, err := peer.ParseToken(text)
	if err != nil {
		return false, err
	}
	if id := p.membershipFor(t); id != nil && (j.Node == "" || j.Node == id.Node()) {
		return j.byTokenAgain(ctx, p, t, id)
	}
	if j.Leave {
		if err := j.host.checkNotMaster(ctx, p); err != nil {
			return false, err
		}
	}
	return true, j.byToken(ctx, j.Out, p, t)
}

// byInvitation accepts an invitation that was read from a file, or from the standard input (-).
func (j Join) byInvitation(ctx context.Context, p *target, text []byte, from string) (changed bool, err error) {
	if j.Candidate {
		return false, errors.New("with an invitation this host asks no member, so it does not learn what a candidate runs: use a token, or leave --candidate out")
	}
	if id := p.membershipFrom(text); id != nil {
		j.sayMember(id)
		return false, nil
	}
	if j.Leave {
		if err := j.host.checkNotMaster(ctx, p); err != nil {
			return false, err
		}
		if err := j.leaveForInvitation(ctx, j.Out, p, text); err != nil {
			return false, err
		}
	}
	if err := p.byInvitation(j.Out, text); err != nil {
		return false, err
	}
	if !j.atBoot {
		fmt.Fprintf(j.Out, "\nNext:\n  1. %s\n", startSteps)
	}
	if from != "-" {
		fmt.Fprintf(j.Out, "  2. Delete %s: it is a secret, and no longer needed.\n", from)
	}
	return true, nil
}

// byToken asks the members to accept this host, and writes its keys and configuration.
func (j Join) byToken(ctx context.Context, out io.Writer, p *target, t peer.Token) error {
	cfg := p.settings()
	node, err := OwnName(cmp.Or(j.Node, cfg.Node), os.Hostname)
	if err != nil {
		return err
	}
	if p.wanted = j.Candidate; p.wanted {
		if err := p.checkWanted(j.look(ctx), j.Leave); err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
	}
	in, err := j.askMembers(ctx, out, cfg, peer.JoinConfig{Token: t, Node: node, Dir: p.PKI, Gossip: p.Gossip, Leave: j.Leave})
	if err != nil {
		return err
	}
	if j.Leave {
		was, _ := peer.Earlier(p.PKI, p.Gossip)
		next := peer.Membership{Cluster: in.Cluster(), ClusterID: in.ClusterID(), Node: node}
		if err := j.host.leave(ctx, out, p, next, was.ClusterID != next.ClusterID); err != nil {
			return err
		}
	}
	if err := p.checkConfig(in.Cluster(), node); err != nil {
		return err
	}
	if len(j.Address) > 0 { // mDNS will not find them after a restart either
		p.joinList = in.Peers
	}
	var found detect.Found
	if p.guest = in.Rank() == peer.Guest; p.guest {
		p.candidate = "# This host is a guest, so it cannot run the cluster's control plane.\n"
	} else {
		found, p.told = j.look(ctx), in.Candidacy
		p.candidateOf(out, found, in.Peers, host.SurveyNetwork)
		if p.asMaster {
			p.lacks = j.lacks(ctx, in.Candidacy.Units)
		}
	}
	j.k3s.Out = out
	if p.told != nil {
		j.k3s.master = p.told.K3s
	}
	if err := j.k3s.propose(found, p.vip(found), host.SurveyNetwork); err != nil {
		state := "the members have reserved the name " + node + " for this host, which has no new keys or settings yet: the same command with the same token goes on"
		if j.Leave {
			state = "any old cluster is left; " + state
		}
		return fmt.Errorf("this host has not joined yet: %w", Unfinished(err, state))
	}
	p.port = portOfMembers(in.Peers)
	p.ttl = in.LeaseTTL
	if err := p.writeConfig(in.Cluster(), node); err != nil {
		return err
	}
	if err := p.removeBootstrapMarker(); err != nil {
		return err
	}
	p.adoptPort(out)
	p.adoptLeaseTTL(out)
	id, err := in.Install(p.PKI, p.Gossip)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "This host is now %s in the cluster %s (%.8s…).\n\n", id.Node(), id.Cluster(), id.ClusterID())
	if p.guest {
		fmt.Fprintf(out, "It is a guest: it sees everything and decides nothing.\n\n")
	}
	fmt.Fprintf(out, "  configuration  %s (%s)\n", p.Config, p.configState())
	p.warnOfMemory(out, Here)
	p.noteLackingRank(id)
	if err := j.k3s.carryOut(ctx); err != nil { // the host is a member all the same, so start the agent
		fmt.Fprintf(out, "%s.\n", sanitize.Printable(err.Error()))
	}
	if !j.NoStart && SystemdRuns() {
		if err := StartAgent(ctx); err != nil {
			return err
		}
		fmt.Fprintf(out, "  agent          started, now and at every boot\n\n")
		s := p.awaitAgent(ctx, out)
		restart := func(ctx context.Context) error { return systemctl(ctx, "restart", kubeadm.KubeletUnit) }
		if err := j.FollowVIP(ctx, kubeadm.Dir, s, restart); err != nil {
			return Unfinished(err, "this host is a member now, and its agent runs; its kubelet was left as it is, and the command above moves it")
		}
		fmt.Fprint(out, p.nextSteps(true), p.tiebreakerOffer(s))
		return nil
	}
	fmt.Fprint(out, "\n"+p.nextSteps(j.atBoot))
	return nil
}

// tiebreakerOffer returns what the owner of a second candidate should know, or "".
func (p *target) tiebreakerOffer(s api.Status) string {
	if cfg, err := config.Load(p.Config); err != nil || cfg.Candidate == nil || cfg.Tiebreaker != "" || s.Quorum.Voters != 1 {
		return ""
	}
	return "\nTo fail over without a third host: " + api.TiebreakerSteps + ".\n" + api.TiebreakerTerms + ".\n"
}

// askMembers asks to be let in: at --address if there is one, and otherwise at the hosts under `join:` and then at
// those that mDNS finds.
func (j Join) askMembers(ctx context.Context, out io.Writer, cfg *config.Config, request peer.JoinConfig) (*peer.Joined, error) {
	if len(j.Address) > 0 {
		request.Addresses = withPort(j.Address, cfg.Peer.Port)
		return peer.Join(ctx, request)
	}
	listedFailure := ""
	if request.Addresses = listedPeers(cfg); len(request.Addresses) > 0 {
		fmt.Fprintln(out, "Asking the hosts under `join:` in the configuration.")
		in, err := peer.Join(ctx, request)
		// The list may be outdated, or be that of the cluster which this host leaves.
		unanswered := errors.Is(err, peer.ErrNobody) || errors.Is(err, peer.ErrImpostor)
		if !unanswered || cfg.MDNS.Backend == config.BackendOff {
			return in, err
		}
		listedFailure = "\nBefore that, the hosts under `join:` were asked: " + err.Error()
	}
	fmt.Fprintf(out, "Looking for members of the token's cluster (%s…) by mDNS, for up to %s.\n", request.Token.ClusterPrefix()[:8], j.Wait)
	searching, cancel := context.WithTimeout(ctx, j.Wait)
	defer cancel()
	if request.Addresses = j.find(searching, cfg, request.Token); len(request.Addresses) == 0 {
		return nil, fmt.Errorf("%w: mDNS found no member of the token's cluster within %s: check that a member is switched on and its agent is running, "+
			"or name a member, for instance with --address 192.168.1.10%s", peer.ErrNobody, j.Wait, listedFailure)
	}
	return peer.Join(ctx, request)
}

// listedPeers returns the peer addresses of the hosts under `join:`. That list has gossip ports, so their peer port is
// taken to be this host's.
func listedPeers(cfg *config.Config) (addrs []string) {
	for _, gossipAddr := range cfg.Join {
		name, _, _ := net.SplitHostPort(gossipAddr) // the configuration was checked
		addrs = append(addrs, net.JoinHostPort(name, strconv.Itoa(cfg.Peer.Port)))
	}
	return addrs
}

// awaitAgent waits until the agent answers and has found the other members, so that the next command
// shows the cluster. The host is a member in any case. It returns the status, if there is one.
func (p *target) awaitAgent(ctx context.Context, out io.Writer) api.Status {
	c := api.NewClient(p.settings().Socket)
	defer c.Close()
	fmt.Fprintf(out, "Waiting until the agent has found the other members, for up to %s.\n", welcomeWait)
	ctx, cancel := context.WithTimeout(ctx, welcomeWait)
	defer cancel()
	s, err := settled(ctx, c)
	if err != nil {
		fmt.Fprintf(out, "It does not answer yet: %s. `journalctl -u relevo -n 50` shows what it does.\n", sanitize.Printable(err.Error()))
	} else if !s.Quorum.HaveQuorum {
		fmt.Fprintf(out, "It runs, and has not found them yet.\n")
	}
	return s
}

// startSteps starts the agent by hand.
const startSteps = "sudo systemctl enable --now relevo, or `sudo systemctl restart relevo` if it is running"

// relevoType is the DNS-SD type that agents announce.
const relevoType = "_relevo._tcp"

// findMembers returns the peer addresses of the token's cluster. After the first it waits a
// second for more, in case that member cannot answer.
func findMembers(ctx context.Context, cfg *config.Config, t peer.Token) []string {
	b := avahi.New(avahi.Config{Backend: string(cfg.MDNS.Backend), Browse: []string{relevoType}, Host: cfg.Node, Log: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() { defer close(ended); b.Run(ctx) }()
	defer func() { cancel(); <-ended }()
	var more <-chan time.Time
	for {
		var addrs []string
		for _, e := range b.Found() {
			// The token names the current CA. Members announce it only if it is not the first one,
			// whose ID is the cluster's.
			if e.Type == relevoType && strings.HasPrefix(cmp.Or(e.Value("ca"), e.Value("cluster")), t.ClusterPrefix()) {
				addrs = append(addrs, net.JoinHostPort(e.Addr.String(), strconv.Itoa(e.Port)))
			}
		}
		slices.Sort(addrs)
		addrs = slices.Compact(addrs)
		if len(addrs) > 0 && more == nil {
			more = time.After(time.Second)
		}
		select {
		case <-more:
			return addrs
		case <-ctx.Done():
			return addrs
		case <-b.Changes():
		}
	}
}

func readInvitation(stdin io.Reader, from string) ([]byte, error) {
	in := stdin
	if from != "-" {
		f, err := os.Open(from)
		if err != nil {
			return nil, fmt.Errorf("read the invitation: %w", err)
		}
		defer f.Close()
		in = f
	}
	text, err := io.ReadAll(io.LimitReader(in, peer.MaxInvitation+1))
	if err != nil {
		return nil, fmt.Errorf("read the invitation: %w", err)
	}
	if len(text) > peer.MaxInvitation {
		return nil, fmt.Errorf("read %s: it is too long for a token or an invitation: choose another file", from)
	}
	if len(text) == 0 {
		return nil, errors.New("read the invitation: the input is empty; check whether `relevo invite` failed")
	}
	return text, nil
}

// byInvitation accepts an invitation: it writes the keys and the configuration, and asks no member.
func (p *target) byInvitation(out io.Writer, text []byte) error {
	inv, err := peer.ReadInvitation(text)
	if err != nil {
		return err
	}
	if err := p.checkConfig(inv.Cluster, inv.Node); err != nil {
		return err
	}
	_, err = peer.Load(p.PKI)
	isNew := errors.Is(err, fs.ErrNotExist)
	p.port = portOfInvitation(text)
	p.ttl = leaseTTLOfInvitation(text)
	if err := p.writeConfig(inv.Cluster, inv.Node); err != nil {
		return err
	}
	if isNew { // else it may be the cluster's first host, which needs its marker
		if err := p.removeBootstrapMarker(); err != nil {
			return err
		}
	}
	id, err := peer.Accept(text, p.PKI, p.Gossip)
	if err != nil {
		if p.written {
			os.Remove(p.Config)
		}
		return err
	}
	p.adoptPort(out)
	p.adoptLeaseTTL(out)
	fmt.Fprintf(out, "This host is now %s in the cluster %s (%.8s…).\n\n", id.Node(), id.Cluster(), id.ClusterID())
	fmt.Fprintf(out, "  configuration  %s (%s)\n", p.Config, p.configState())
	p.warnOfMemory(out, Here)
	if p.noteLackingRank(id); p.promotion != "" {
		fmt.Fprintf(out, "\n%s\n", p.promotion)
	}
	return nil
}

// noteLackingRank remembers the step that is missing if this host should be a candidate, and was let in as a member.
func (p *target) noteLackingRank(id *peer.Identity) {
	cfg, err := config.Load(p.Config)
	if wanted := p.wanted || (err == nil && cfg.Candidate != nil); wanted && id.Rank() == peer.Member {
		p.promotion = "This host may take over only as a server, which has all keys. On the master, type: sudo relevo promote " + id.Node()
	}
}
