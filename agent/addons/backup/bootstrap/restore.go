// Package bootstrap has the commands that change this host's setup for backups: `relevo init --restore`, and the
// schedule that `relevo backup` offers. They run beside the agent, as root.
package bootstrap

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/backup"
	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/addons/backup/staging"
	"relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
)

// restoration is `relevo init --restore`: this host becomes the only voter and the master of the cluster in a backup.
//
// It is the same cluster, with the same CA, so members that still live follow as after `relevo recover`. All that could
// be its master are removed, and stop when they learn of that. The backup becomes this host's copy, and the agent
// does the rest as for any standby.
type restoration struct {
	*setup.Init // the flags and the terminal
	target      setup.Host

	// Tests replace these.
	runs   func(ctx context.Context, units []string) ([]string, error)
	survey func(ifname string) (detect.Network, error)
	whoHas func(ctx context.Context, ifname string, ip netip.Addr) (string, error)

	by      string
	backup  *archive.Contents
	state   backup.State
	node    string   // in the cluster
	removed []string // the old candidates
	text    []byte   // of the new relevo.yaml; nil = the one that is there counts
	cfg     *config.Config
	files   settingsPlan

	formerVIP netip.Prefix // of the backup, if this host has another
	move      staging.Move
	identity  files.Export
	reissued  []string // files of the identity that differ from the backup
}

// Restore runs `relevo init --restore`, and starts the agent if it can. by is the user behind sudo.
func Restore(ctx context.Context, flags *setup.Init, file *job.File, by string) (started bool, err error) {
	target, err := setup.OpenHost(flags.Paths)
	if err != nil {
		return false, err
	}
	flags.Config = target.Config
	r := &restoration{Init: flags, target: target, by: cmp.Or(by, "root"), runs: setup.UnitsThatRun, survey: host.SurveyNetwork, whoHas: host.WhoHas}
	switch err := r.prepare(ctx, file); {
	case errors.Is(err, setup.ErrNoTerminal):
		return false, err
	case err != nil:
		return false, fmt.Errorf("nothing was changed: %w", err)
	}
	stage := host.NewStage(r.cfg, backup.StageName)
	defer stage.Remove(ctx)
	if err := r.unpack(ctx, file, stage); err != nil {
		return false, fmt.Errorf("nothing was changed: %w", err)
	}
	if err := r.apply(ctx, stage); err != nil {
		return false, fmt.Errorf("the restore is not complete: %w; fix that, and run the command again", err)
	}
	if flags.NoStart || target.Config != config.DefaultPath || !setup.SystemdRuns() {
		r.Say("Next:\n  - sudo systemctl enable --now relevo")
		return false, nil
	}
	return true, setup.StartAgent(ctx)
}

func (r *restoration) unpack(ctx context.Context, file *job.File, stage *host.Stage) error {
	err := file.Read(ctx, "unpacking it", func(bare io.Reader) error {
		if r.Force {
			_, err := staging.Unpack(ctx, bare, r.cfg, stage, 1)
			return err
		}
		_, err := staging.Unpack(ctx, bare, r.cfg, stage, 2)
		return staging.AdviseForce(err)
	})
	if err != nil {
		return err
	}
	if err := stage.SetIdentity(ctx, r.identity); err != nil {
		return staging.AdviseKeys(err, r.backup.Manifest)
	}
	return stage.MarkAsReplica(ctx, r.backup.ClusterID, r.state.State.Served, 0)
}

// prepare reads the backup, makes sure that this host should restore it, and asks. It changes nothing.
func (r *restoration) prepare(ctx context.Context, file *job.File) (err error) {
	if r.Cluster != "" || r.VoteOnly || r.Another {
		return errors.New("the backup has the name of the cluster, and this host becomes its master: leave out --cluster, --vote-only and --another")
	}
	if id, err := peer.Load(r.target.PKI); err == nil && !r.hasLeft() {
		return fmt.Errorf("%w: it is %s in %s; `sudo relevo restore FILE` restores there, or `sudo relevo leave --force` takes this host out first", peer.ErrExists, id.Node(), id.Cluster())
	}
	if r.backup, err = file.Verify(ctx); err != nil {
		return err
	}
	if err := json.Unmarshal(r.backup.Files[archive.StateFile], &r.state); err != nil || r.state.State.Cluster != r.backup.ClusterID {
		return fmt.Errorf("%s cannot be used: it lacks the members of its cluster; upgrade relevo if a newer release has written it, or choose another backup", file.Path)
	}
	for _, m := range r.state.State.Trust.Members {
		if slices.Contains(r.state.Candidates, m.Node) && !m.Guest || m.Node == r.backup.Node || m.Node == r.state.State.Holder {
			r.removed = append(r.removed, m.Node)
		}
	}
	if err := r.configure(); err != nil {
		return err
	}
	if err := r.configureVIP(); err != nil {
		return err
	}
	r.identity, r.reissued, err = staging.Refreshed(r.backup, time.Now(), r.move)
	if err != nil {
		return err
	}
	if r.files, err = planSettings("/", r.backup, r.cfg, r.ownAddress(), r.move); err != nil {
		return err
	}
	if err := r.checkHost(ctx); err != nil {
		return err
	}
	r.printPlan(r.announcedMembers(ctx))
	agreed, err := r.Insisted("Restore it on this host")
	if err != nil {
		return err
	}
	if !agreed {
		return errors.New("you did not agree")
	}
	return nil
}

// announcedMembers returns the members of the backup's cluster that mDNS still finds.
func (r *restoration) announcedMembers(ctx context.Context) []string {
	if r.Neighbours == nil || r.target.Settings().MDNS.Backend == config.BackendOff {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, setup.LookFor)
	defer cancel()
	for _, n := range r.Neighbours(ctx, string(config.BackendAuto)) {
		if n.ClusterID == r.backup.ClusterID {
			return n.Nodes
		}
	}
	return nil
}

// hasLeft reports whether this host has left its cluster, or was removed.
func (r *restoration) hasLeft() bool {
	if r.target.Existing() == nil {
		return false
	}
	gone, err := membership.ReadRemoval(r.target.Existing())
	return err == nil && gone != nil
}

// configure chooses this host's name, and derives its configuration from that in the backup. An existing one is kept:
// an operator has written it, or an earlier attempt.
func (r *restoration) configure() (err error) {
	hostname, hostnameErr := setup.OwnName("", os.Hostname)
	switch existing := r.target.Existing(); {
	case existing != nil && !r.hasLeft():
		r.cfg = existing
		r.node = cmp.Or(r.Node, existing.Node)
		if err := r.target.CheckConfig(r.backup.Cluster, r.node); err != nil {
			return err
		}
	case r.Node != "":
		r.node = r.Node
	case existing == nil && r.target.Settings().Node != "":
		r.node = r.target.Settings().Node
	case hostnameErr != nil:
		return hostnameErr
	default:
		r.node = r.freeName(hostname)
	}
	if err := peer.ValidNode(r.node); err != nil {
		return err
	}
	if r.isNameTaken(r.node) {
		return fmt.Errorf("%s is the name of a host in the backup, and members that still live would refuse another host under it: choose a new one, with --node and in %s if that exists", r.node, r.target.Config)
	}
	if r.cfg == nil {
		if r.text, err = r.newConfig(hostname); err != nil {
			return err
		}
		if r.cfg, err = config.Parse(bytes.NewReader(r.text), archive.ConfigFile+" of the backup"); err != nil {
			return fmt.Errorf("%w; install relevo %.40s, which has written the backup, or extract that file with tar and save a corrected one as %s", err, r.backup.Relevo, r.target.Config)
		}
		keys := []string{"cluster", "node", "voter", "data_dir", "peer.pki_dir", "gossip.key_file", "candidate.control_plane.kind"}
		if r.cfg, err = config.ParseEdited(r.text, r.target.Config, keys...); err != nil {
			return err
		}
	}
	if r.cfg.Candidate == nil || !r.cfg.Voter {
		return fmt.Errorf("%s does not let this host vote and be the master: remove the file to get that of the backup", r.target.Config)
	}
	if staging.Fits(r.backup.Manifest, r.cfg) != nil {
		return fmt.Errorf("%s has another control plane than the backup (%s): remove the file to get that of the backup", r.target.Config, staging.Versions(r.backup.Manifest))
	}
	return nil
}

// isNameTaken reports whether surviving members know a name with another key, and so would refuse this host.
func (r *restoration) isNameTaken(name string) bool {
	trust := r.state.State.Trust
	_, member := trust.Member(name)
	return member || slices.ContainsFunc(trust.Removed, func(x quorum.Removed) bool { return x.Node == name })
}

func (r *restoration) freeName(hostname string) string {
	name := hostname
	for n := 2; r.isNameTaken(name); n++ {
		name = fmt.Sprintf("%.59s-%d", hostname, n)
	}
	return name
}

// newConfig returns the configuration in the backup without what was true of the old host alone.
func (r *restoration) newConfig(hostname string) ([]byte, error) {
	values := map[string]any{"node": r.node, "voter": true, "data_dir": r.target.Data, "peer.pki_dir": r.target.PKI, "gossip.key_file": r.target.Gossip,
		"advertise": nil, "interface": nil, "kubernetes.node": nil, "candidate.never": nil, "candidate.vip.interface": nil}
	if hostname != "" && hostname != r.node {
		values["kubernetes.node"] = hostname
	}
	// Where mDNS does not reach, an old member hears of this host only if it is called.
	var join []string
	for _, node := range slices.Sorted(maps.Keys(r.state.Addresses)) {
		if a, err := netip.ParseAddr(r.state.Addresses[node]); err == nil && a != r.ownAddress() && len(join) < 64 {
			join = append(join, a.String())
		}
	}
	if len(join) > 0 {
		values["join"] = join
	}
	return config.Edit(r.backup.Files[archive.ConfigFile], archive.ConfigFile+" of the backup", values)
}

// ownAddress returns this host's address; invalid = it has none.
func (r *restoration) ownAddress() netip.Addr { return r.network().Own.Addr() }

// network returns the network of the virtual IP, or else the usual one.
func (r *restoration) network() detect.Network {
	n, _ := r.survey("") // without one the checks of the address say nothing
	if r.cfg != nil && r.cfg.Candidate != nil && r.cfg.Candidate.VIP != nil {
		n, _ = n.Of(r.cfg.Candidate.VIP.Address.Addr())
	}
	return n
}

// checkHost refuses a host that could not serve the backup, or would do so beside another master. Only the evidence
// of another master is final: any other check may itself be wrong, so --force overrides it.
func (r *restoration) checkHost(ctx context.Context) error {
	doubts := r.hostProblems()
	running, err := r.runs(ctx, r.cfg.Candidate.ControlPlane.Units)
	if len(running) > 0 {
		return fmt.Errorf("a control plane runs here: `sudo systemctl stop %s` first; its data will be kept aside", strings.Join(running, " "))
	}
	if err != nil {
		doubts = append(doubts, fmt.Errorf("check that no control plane runs here: %w", err))
	}
	v := r.cfg.Candidate.VIP
	if n := r.network(); v != nil && n.Interface != "" {
		has, err := r.whoHas(ctx, n.Interface, v.Address.Addr())
		if has != "" {
			return fmt.Errorf("the device %s has the virtual IP, %s: if that is a master of this cluster, `sudo relevo restore FILE` restores there; else switch it off, or choose another address with --vip", has, v.Address.Addr())
		}
		if err != nil {
			doubts = append(doubts, fmt.Errorf("check that no old master has the virtual IP %s: %w", v.Address.Addr(), err))
		}
	}
	if err := r.checkFormerVIP(ctx); err != nil {
		doubts = append(doubts, err)
	}
	if len(doubts) > 0 && !r.Force {
		return fmt.Errorf("%w\nIf the check is mistaken, add --force to restore anyway", errors.Join(doubts...))
	}
	for _, doubt := range doubts {
		r.Say("Ignored because of --force: %s", sanitize.Printable(doubt.Error()))
	}
	return ctx.Err()
}

// hostProblems lists the reasons why this host could not serve the backup.
func (r *restoration) hostProblems() (problems []error) {
	if r.InMemory != nil {
		if err := r.target.CheckPersistent(r.InMemory); err != nil {
			problems = append(problems, err)
		}
	}
	if now := time.Now(); now.Before(r.backup.At.Add(-24 * time.Hour)) {
		problems = append(problems, fmt.Errorf("this host's clock says %s, and the backup is of %s: set the clock, for instance with `sudo date -s`", now.Format(time.DateOnly), r.backup.At.Format(time.DateOnly)))
	}
	if err := r.files.checkPrograms(); err != nil {
		problems = append(problems, err)
	}
	if setup.OutsideVIP(r.cfg, r.survey) != nil {
		problems = append(problems, fmt.Errorf("the virtual IP %s is not in this host's network: choose an unused address in %s with --vip", r.cfg.Candidate.VIP.Address.Addr(), r.network().Own.Masked()))
	}
	return problems
}

// printPlan tells what is about to happen. alive lists the members that announce themselves.
func (r *restoration) printPlan(alive []string) {
	say := func(format string, args ...any) { r.Say("%s", sanitize.Printable(fmt.Sprintf(format, args...))) }
	b := r.backup
	say("The backup is of the cluster %s (%s), from %s, at revision %d.", b.Cluster, staging.Versions(b.Manifest), b.At.Local().Format(time.DateTime), b.Revision)
	at := ""
	if v := r.cfg.Candidate.VIP; v != nil {
		at = ", at " + v.Address.Addr().String()
	}
	say("This host becomes %s, its only voter and its master%s.", r.node, at)
	say("The old candidates are removed, so that none is a master beside it: %s. Keep them off until this host serves. Other members follow by themselves.", strings.Join(r.removed, ", "))
	for _, node := range alive {
		if slices.Contains(r.removed, node) {
			say("  %s is still announced. If it lives, it may have newer data than the backup: `sudo relevo recover` on it goes on with that.", node)
		}
	}
	if r.move.To.IsValid() {
		say("The virtual IP was %s. Once this host serves, `sudo relevo vip set %s` moves the other members.", r.move.From, r.move.To)
		for _, note := range plan.ByHand(r.cfg.Candidate.ControlPlane.Kind, r.move.To) {
			say("Note: %s.", note)
		}
	}
	if len(r.reissued) > 0 {
		say("Reissued, because of their expiry or the virtual IP: %s.", strings.Join(r.reissued, ", "))
	}
	if text := b.AboutData(); text != "" {
		say("%s", text)
	}
	for _, line := range r.files.describe() {
		say("%s", line)
	}
}

// apply writes everything. The certificate of this host comes last, so the command can be run again until then.
func (r *restoration) apply(ctx context.Context, stage *host.Stage) error {
	cfg := r.cfg
	if r.hasLeft() {
		if err := r.target.SetMembershipAside(ctx, backup.StageName); err != nil {
			return err
		}
	}
	if r.text != nil {
		if err := os.MkdirAll(filepath.Dir(r.target.Config), 0o755); err != nil {
			return err
		}
		if err := durable.Replace(r.target.Config, r.text, 0o644); err != nil {
			return err
		}
	}
	if err := r.files.write(r.Out, r.identity.Files); err != nil {
		return err
	}
	if err := r.files.activate(ctx); err != nil {
		return err
	}
	stage.About = staging.About(r.backup.Manifest)
	if _, err := stage.BecomeCopy(ctx, r.state.State.Term); err != nil {
		return err
	}
	// With what an earlier membership has left, the agent might take another datastore on this host for the newest.
	for _, name := range []string{setup.BootstrapMarker, "takeover.json", "term.json", "trust.json", "removed.json"} {
		if err := os.Remove(filepath.Join(cfg.DataDir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	if err := host.DatasetOf(cfg).ForgetTerms(ctx); err != nil {
		return err
	}
	for _, name := range archive.Books {
		book := r.backup.Files[name]
		if book == nil {
			continue
		}
		if err := durable.Replace(filepath.Join(cfg.DataDir, filepath.Base(name)), book, 0o600); err != nil {
			return err
		}
	}
	if err := r.recordVIPMove(); err != nil {
		return err
	}
	keys := peer.Keys{CACert: r.backup.Files[archive.CACertFile], CAKey: r.backup.Files[archive.CAKeyFile], Gossip: r.backup.Files[archive.GossipFile]}
	return peer.Restore(cfg.Peer.PKIDir, cfg.Gossip.KeyFile, r.node, keys, func(key []byte) error { return r.writeFoundingState(key, stage.About) })
}

// writeFoundingState writes the agreement by which this host is the only voter, and holds the term.
func (r *restoration) writeFoundingState(key []byte, about string) error {
	n := r.network()
	machine, err := host.MachineID("/", host.MAC(n.Interface, n.Own.Addr()))
	if err != nil {
		return err
	}
	now, by := time.Now().UTC(), r.by+"@"+r.node
	s, err := quorum.Restore(quorum.Config{Node: r.node, Cluster: r.backup.ClusterID, Dir: filepath.Join(r.cfg.DataDir, cluster.QuorumDir), Log: slog.New(slog.DiscardHandler)}, r.state.Saved,
		quorum.Restoration{Key: key, Saved: r.backup.At, Lost: r.removed, Machine: machine, TTL: r.cfg.LeaseTTL, By: by, Why: quorum.RestoredReason(about + ", on " + r.node), At: now})
	if err != nil {
		return err
	}
	return audit.Append(r.cfg.DataDir, audit.Record{At: now, Node: r.node, Term: s.Term, By: r.by, Action: "init --restore", Target: about, Outcome: api.Carried})
}
