package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/membership/trust"
	"relevo.dev/relevo/agent/setup/uninstall"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

const (
	// removalPatience covers what follows the removal from another board: an election, a change of the
	// votes, and standbys that turn to a new master.
	removalPatience = 20 * time.Second
	// takeoverPatience is the longest api.start_timeout that relevo chooses by itself.
	takeoverPatience = 15 * time.Minute
	removalPoll      = 250 * time.Millisecond
)

// Untie undoes what would tie the objects of a cluster to relevo. It runs on the host that keeps the control plane,
// after the agent has ended. Its error is only a warning.
type Untie func(context.Context, config.ControlPlane) error

// BeforeRemoval lets Kubernetes go on without relevo on this host, or returns why the package must stay. told is
// the value of [uninstall.Variable], and by the person who removes it. untie may be nil.
func BeforeRemoval(ctx context.Context, told, by string, untie Untie, out io.Writer) error {
	r := &removal{told: told, agent: Agent{By: by}, untie: untie, out: out, systemd: systemd.NewManager()}
	defer r.systemd.Close()
	return r.run(ctx)
}

// removal observes, lets package uninstall decide, and acts; removalhost.go has what it does to the host.
type removal struct {
	agent   Agent
	out     io.Writer
	told    string // see uninstall.Variable
	untie   Untie
	systemd *systemd.Manager
	target  *target
	cfg     *config.Config
}

func (r *removal) say(format string, args ...any) {
	fmt.Fprintln(r.out, "relevo: "+sanitize.Printable(fmt.Sprintf(format, args...)))
}

func (r *removal) run(ctx context.Context) (err error) {
	if r.target, err = (Paths{Config: config.DefaultPath}).resolve(); err != nil || r.target.existing == nil {
		return r.withoutConfig(ctx, err)
	}
	r.cfg = r.target.existing
	if err := r.cfg.KeepsRoles(config.RecordedRoles(r.cfg.DataDir)); err != nil { // The agent runs with other settings.
		return r.withoutConfig(ctx, err)
	}
	r.agent.Client = api.NewClient(r.cfg.Socket)
	defer r.agent.Close()
	if _, member := peer.Earlier(r.target.PKI, r.target.Gossip); !member && len(boundUnits()) == 0 {
		return nil
	}
	apps, _ := r.agent.Apps(ctx) // without the agent they are not known
	for _, warning := range apps.WarnWithout(r.cfg.Node) {
		r.say("warning: %s", warning)
	}
	status, _ := r.agent.Status(ctx) // likewise
	for _, p := range status.Problems {
		if p.Code == api.CodeWritesLost && p.Values.Node == r.cfg.Node {
			r.say("warning: %s; no other host will report that, and the old datastore stays here, also after a purge", p.What)
		}
	}
	var switched uint64 // the term that this host has offered to a standby
	var failed error    // why that offer was refused
	said, end := false, time.Now().Add(removalPatience)
	for {
		f := r.look(ctx)
		d := uninstall.Decide(f)
		switch d.Step {
		case uninstall.Refuse:
			return d
		case uninstall.Keep:
			return r.keep(ctx, f)
		case uninstall.Leave, uninstall.Go:
			if switched != 0 && f.Status != nil && f.Status.Master != nil {
				r.say("%s is the master, and its API works", f.Status.Master.Node)
			}
			return r.leave(ctx, f, d.Step)
		case uninstall.SwitchOver:
			if failed != nil { // and the standby is still there, so it was not its own removal that came between
				return uninstall.Failed(d.Step, failed.Error())
			}
			if switched == 0 {
				r.say("this host is the master: handing over to a standby")
				var done api.Done
				if done, failed = r.agent.order(ctx, api.Order{Verb: api.VerbSwitchover, Why: "relevo is removed from " + f.Node}); failed == nil {
					switched = done.Term
					end = time.Now().Add(max(takeoverPatience, 2*r.cfg.Candidate.ControlPlane.API.StartTimeout))
				}
				continue
			}
			if d = uninstall.Failed(d.Step, "`relevo explain` shows why"); f.Status.Term > switched {
				return d
			}
		case uninstall.Wait:
			if s := f.Status; s != nil && s.Master != nil && s.Master.Term > switched && s.Master.HasWorkingAPI() && time.Until(end) > removalPatience {
				end = time.Now().Add(removalPatience) // the change is over, so it is something else that hinders
			}
			if switched == 0 && !said {
				r.say("waiting up to %v: %s", removalPatience, d.Why)
				said = true
			}
		}
		if time.Now().After(end) {
			return d
		}
		if !wait.For(ctx, removalPoll) {
			return d
		}
	}
}

// withoutConfig handles a host whose configuration is missing, or wrong as cause tells. If no unit is bound to
// the lease and no agent runs, nothing depends on relevo here.
func (r *removal) withoutConfig(ctx context.Context, cause error) error {
	agent, err := r.systemd.State(ctx, host.Unit)
	if err != nil || r.told == uninstall.Elsewhere || len(boundUnits()) == 0 && agent.Down() {
		return errors.Join(err, r.stopAgent(ctx), r.endLease(ctx))
	}
	if cause == nil {
		cause = fmt.Errorf("%s: %w", config.DefaultPath, os.ErrNotExist)
	}
	return uninstall.Failed(uninstall.Refuse, "without its configuration relevo cannot tell what depends on this host: "+cause.Error())
}

// look collects the facts. What cannot be read counts as what makes [uninstall.Decide] more careful.
func (r *removal) look(ctx context.Context) uninstall.Facts {
	f := uninstall.Facts{Node: r.cfg.Node, Told: r.told, Candidate: r.cfg.Candidate != nil}
	if s, err := r.systemd.State(ctx, host.Unit); err == nil {
		f.Starting = s.Active == "active" || s.Active == "activating" && s.Sub == "start"
	}
	r.askAgent(ctx, &f)
	_, err := os.Stat(filepath.Join(r.cfg.DataDir, BootstrapMarker))
	founds := err == nil
	others, known := trust.OtherMembers(r.cfg.DataDir, f.Node)
	f.Alone = others == 0 && (known || founds)
	if !f.Candidate {
		return f
	}
	lease, err := leasefile.Read(leasefile.DefaultPath)
	leased := err == nil
	f.Paused = leased && lease.Deadline == leasefile.Forever
	running, _ := UnitsThatRun(ctx, r.cfg.Candidate.ControlPlane.Units)
	runs := len(running) > 0 || r.kubeadmRuns()
	own, _ := takeover.ReadOwnTerm(filepath.Join(r.cfg.DataDir, "takeover.json"))
	noted, err := mastership.ReadStoredTerm(r.cfg.DataDir)
	term, holder := noted.Term, noted.Holder
	if f.Status != nil && f.Status.Term > term {
		term, holder = f.Status.Term, ""
	}
	adopts := runs && (term == 0 && founds || term == 1 && holder == f.Node) // the control plane is older than relevo
	f.Last = holder == f.Node || adopts || leased || err != nil
	f.Newest = adopts || own > 0 && (holder == f.Node && own == term || leased && own == lease.Term && own >= term)
	_, err = os.Stat(host.DatasetOf(r.cfg).File()) // after a planned change it has become the copy
	f.HasData = own > 0 && err == nil || adopts
	return f
}

// askAgent adds what the agent knows, if it answers all of it.
func (r *removal) askAgent(ctx context.Context, f *uninstall.Facts) {
	c := r.agent
	s, err := c.Status(ctx)
	if err != nil {
		return
	}
	if s.Removed == nil {
		members, err := c.Members(ctx)
		if err != nil {
			return
		}
		f.Members = members.Members
		if _, err := c.Do(ctx, api.Order{Verb: api.VerbLeave, DryRun: true, Force: true}); err != nil {
			f.Stays = err.Error()
		}
	}
	f.Status = &s
	if m := s.Master; f.Candidate && s.Pause != nil && m != nil && m.State == api.MasterUnknown {
		f.APIDown = unreachable(ctx, m.APIURL)
	}
}

// leave takes this host out of the cluster, and leaves a worker behind.
func (r *removal) leave(ctx context.Context, f uninstall.Facts, step uninstall.Step) error {
	if err := r.sayGoodbye(ctx, f, step); err != nil {
		return err
	}
	if err := r.stopAgent(ctx); err != nil {
		return err
	}
	return r.becomeWorker(ctx)
}

// sayGoodbye tells the other members that this host leaves, or else the person that they do not know it.
func (r *removal) sayGoodbye(ctx context.Context, f uninstall.Facts, step uninstall.Step) error {
	left := f.Alone || r.target.hasLeft()
	if f.Status != nil {
		force := step == uninstall.Go && f.Stays == "" // the control plane runs without this cluster, or nowhere
		done, err := r.agent.order(ctx, api.Order{Verb: api.VerbLeave, Why: "relevo was removed", Force: force})
		if err != nil && step == uninstall.Leave {
			return uninstall.Failed(step, "this host could not leave its cluster: "+err.Error())
		}
		if err == nil {
			left = true
			r.say("%s", done.Text)
		}
	}
	if !left {
		r.say("the other hosts do not know that this one has left: if they keep relevo, run `sudo relevo remove %s` on one of them", f.Node)
	}
	return nil
}

// hasLeft reports whether the other members have heard that this host leaves, or have removed it. It needs no agent.
func (p *target) hasLeft() bool {
	was, _ := peer.Earlier(p.PKI, p.Gossip)
	left, removed := membership.Left(p.Data, was)
	return left || removed != ""
}

// keep gives the control plane back to this host. The pause lets the agent end without stopping it, and
// keeps the members that are left from ever promoting another host.
func (r *removal) keep(ctx context.Context, f uninstall.Facts) error {
	if err := r.keepAddress(); err != nil {
		return uninstall.Failed(uninstall.Keep, err.Error())
	}
	r.warnOfNames(ctx)
	if s := f.Status; s != nil && s.Quorum.HaveQuorum && !f.Paused {
		if err := r.pause(ctx, s); err != nil {
			r.say("the control plane may be restarted, since the cluster could not be paused: %v", err)
		}
	}
	if err := r.stopAgent(ctx); err != nil {
		return err
	}
	if err := r.giveBack(ctx); err != nil {
		return fmt.Errorf("not removed: the control plane could not be given back to this host: %w; correct that, then run `sudo env %s=%s apt remove relevo`", err, uninstall.Variable, uninstall.Here)
	}
	if r.untie == nil {
		return nil
	}
	if err := r.untie(ctx, r.cfg.Candidate.ControlPlane); err != nil {
		r.say("warning: %v", err)
	}
	return nil
}

// warnOfNames tells how to keep the host names of Kubernetes' services, which only relevo announces.
func (r *removal) warnOfNames(ctx context.Context) {
	list, _ := r.agent.Services(ctx) // without the agent they are not known
	var lines []string
	for _, s := range list.Services {
		if s.Origin == "kubernetes" && len(s.URLs) > 0 && len(s.Addresses) > 0 {
			lines = append(lines, s.Addresses[0]+" "+s.Host+".local")
		}
	}
	if len(lines) == 0 {
		return
	}
	r.say("warning: without relevo these names no longer resolve, and nobody renews the certificates of applications. To keep the names, add these lines to your clients' hosts files:")
	for _, line := range slices.Compact(slices.Sorted(slices.Values(lines))) {
		r.say("  %s", line)
	}
}

// pause returns when the lease of this host, if it has one, does not end any more.
func (r *removal) pause(ctx context.Context, s *api.Status) error {
	if s.Pause == nil || s.Pause.Phase != "paused" {
		if _, err := r.agent.order(ctx, api.Order{Verb: api.VerbPause, Why: "relevo was removed from " + s.Node + ", which runs the control plane by itself now"}); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 2*r.cfg.LeaseTTL)
	defer cancel()
	for {
		if l, err := leasefile.Read(leasefile.DefaultPath); err != nil || l.Deadline == leasefile.Forever {
			return nil
		}
		if !wait.For(ctx, removalPoll) {
			return fmt.Errorf("wait for the agent to hear of it: %w", ctx.Err())
		}
	}
}
