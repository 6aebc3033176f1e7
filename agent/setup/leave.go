package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/util/sanitize"
)

// localHost leaves the host's old cluster, so that it can join another one or take another name.
// The old files are kept. Tests replace the parts of the host.
type localHost struct {
	lease string // lease file
	clock func() time.Duration
	runs  func(ctx context.Context, units []string) ([]string, error) // returns the units that run
	// The agent that uses this configuration is the system's service. It is stopped before the
	// files move, and started again if the host must not leave after all.
	config        string
	stop, start   func(ctx context.Context) error
	announceLeave func(ctx context.Context) error // does what `relevo leave` does
}

func newLocalHost() localHost {
	return localHost{lease: leasefile.DefaultPath, clock: leasefile.Boottime, runs: UnitsThatRun, config: config.DefaultPath,
		stop:          func(ctx context.Context) error { return AgentUnit(ctx, "stop") },
		start:         func(ctx context.Context) error { return AgentUnit(ctx, "start") },
		announceLeave: func(ctx context.Context) error { return announceLeave(ctx, api.NewClient(config.DefaultSocket)) }}
}

// leaveLimit limits the wait for the old cluster, which may no longer exist.
const leaveLimit = 20 * time.Second

func announceLeave(ctx context.Context, c *api.Client) error {
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, leaveLimit)
	defer cancel()
	_, err := c.Do(ctx, api.Order{Verb: api.VerbLeave, Why: "it joins another cluster"})
	return err
}

// checkNotMaster returns an error if this host is the master, may be it, or still runs a control
// plane with the data of the cluster that it would leave.
func (l localHost) checkNotMaster(ctx context.Context, p *target) error {
	const nothing = "nothing was changed: this host"
	n, err := leasefile.Read(l.lease)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return fmt.Errorf("%s may be the master: %w; `relevo status` shows which host is", nothing, err)
	case n.Deadline == leasefile.Forever:
		return fmt.Errorf("%s is the master of a paused cluster, in term %d: run `sudo relevo resume`, then hand over with `sudo relevo switchover`", nothing, n.Term)
	case l.clock() < n.Deadline:
		return fmt.Errorf("%s is the master, in term %d: hand over with `sudo relevo switchover`; if no standby can take over, stop the control plane with `sudo systemctl stop relevo`", nothing, n.Term)
	}
	if p.existing == nil || p.existing.Candidate == nil {
		return nil
	}
	units, err := l.runs(ctx, p.existing.Candidate.ControlPlane.Units)
	if err != nil {
		return fmt.Errorf("%s may run a control plane: %w; check its units with `systemctl status`, then try again", nothing, err)
	}
	if len(units) > 0 {
		s := strings.Join(units, " ")
		return fmt.Errorf("%s runs %s with the data of its old cluster: stop it first with `sudo systemctl stop %[2]s`", nothing, s)
	}
	return nil
}

// leaveForInvitation leaves the old cluster before an invitation is accepted. It cannot check
// whether the invitation is still valid: invitations serve hosts that reach no member.
func (j Join) leaveForInvitation(ctx context.Context, out io.Writer, p *target, text []byte) error {
	next, err := peer.ReadInvitation(text)
	if err != nil {
		return err
	}
	return j.host.leave(ctx, out, p, next, peer.MayAccept(text, p.PKI, p.Gossip) != nil)
}

// leave takes this host out of its old cluster and moves the old files aside, so that the
// membership next can be installed. replaces tells whether next needs new keys. It does not if
// the host joins its own cluster again: then nothing moves.
func (l localHost) leave(ctx context.Context, out io.Writer, p *target, next peer.Membership, replaces bool) error {
	was, hasKeys := peer.Earlier(p.PKI, p.Gossip)
	same := was.ClusterID == next.ClusterID && (was.Node == "" || was.Node == next.Node)
	if hasKeys && !replaces {
		return nil
	}
	if same {
		// The configuration belongs to the same cluster, and stays.
		if err := p.checkConfig(next.Cluster, next.Node); err != nil {
			return err
		}
	}
	own, leaveErr := p.Config == l.config, error(nil)
	if own {
		if !same { // the old cluster has to replace this host's vote
			leaveErr = l.announceLeave(ctx)
		}
		if err := l.stop(ctx); err != nil {
			return fmt.Errorf("stop the agent of this host: %w; stop it with `sudo systemctl stop relevo`, then run the same command again", err)
		}
	}
	if err := l.checkNotMaster(ctx, p); err != nil { // it may have become the master since the first check
		if own {
			err = errors.Join(err, l.start(ctx))
		}
		return err
	}
	left, removed := membership.Left(p.Data, was) // asked before it is moved
	folders, err := p.setAside(was, func(string) bool { return !same }, hasKeys && !same)
	if len(folders) > 0 {
		fmt.Fprintf(out, "The files of the old cluster were moved to %s, which only root can read. Delete them when you no longer need them.\n", strings.Join(folders, " and "))
	}
	if err != nil {
		return fmt.Errorf("move the files of the old cluster aside: %w; nothing is lost: run the same command again", err)
	}
	if !same && was.ClusterID != "" && was.Node != "" {
		switch {
		case removed != "":
			fmt.Fprintf(out, "That cluster no longer has this host as a member: %s.\n", sanitize.Printable(removed))
		case own && leaveErr == nil || left: // left: an earlier run was interrupted after the host had left
			fmt.Fprintf(out, "It has left that cluster, %s, which still accepts the old keys: run `relevo remove %s` there to have them refused.\n", sanitize.Printable(was.Cluster), sanitize.Printable(was.Node))
		case own:
			fmt.Fprintf(out, "That cluster, %s, still has this host as a member, since it could not leave (%s): run `relevo remove %s` there.\n", sanitize.Printable(was.Cluster), sanitize.Printable(leaveErr.Error()), sanitize.Printable(was.Node))
		default:
			fmt.Fprintf(out, "That cluster, %s, still has this host as a member: run `relevo remove %s` there.\n", sanitize.Printable(was.Cluster), sanitize.Printable(was.Node))
		}
	}
	return nil
}

// setAside moves the keys, the entries of the data directory that old selects, and if told so the
// configuration, into new directories beside them. It returns the directories. The host's own key goes
// first, so an agent that starts in between has none and exits.
func (p *target) setAside(was peer.Membership, old func(name string) bool, configuration bool) (folders []string, err error) {
	name := "left"
	if peer.ValidNode(was.Cluster) == nil {
		name += fmt.Sprintf("-%s-%.8s", was.Cluster, was.ClusterID)
	}
	made := map[string]string{}
	folder := func(parent string) (string, error) {
		if made[parent] == "" {
			dir := filepath.Join(parent, name)
			err := os.Mkdir(dir, 0o700)
			for n := 2; errors.Is(err, fs.ErrExist) && n < 100; n++ {
				dir = filepath.Join(parent, fmt.Sprintf("%s-%d", name, n))
				err = os.Mkdir(dir, 0o700)
			}
			if err != nil {
				return "", err
			}
			made[parent] = dir
			folders = append(folders, dir)
		}
		return made[parent], nil
	}
	move := func(path string) error {
		if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		dir, err := folder(filepath.Dir(path))
		if err != nil {
			return err
		}
		return os.Rename(path, filepath.Join(dir, filepath.Base(path)))
	}
	if there := peer.Present(p.PKI); len(there) > 0 {
		dir, err := folder(filepath.Dir(p.PKI))
		if err != nil {
			return folders, err
		}
		dir = filepath.Join(dir, filepath.Base(p.PKI))
		if err := os.Mkdir(dir, 0o700); err != nil {
			return folders, err
		}
		for _, path := range there { // the host's own key first
			if err := os.Rename(path, filepath.Join(dir, filepath.Base(path))); err != nil {
				return folders, err
			}
		}
	}
	if configuration {
		if err := move(p.Config); err != nil {
			return folders, err
		}
		p.existing = nil
	}
	entries, err := os.ReadDir(p.Data)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return folders, err
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "left") || !old(e.Name()) { // "left…" was set aside earlier
			continue
		}
		if err := move(filepath.Join(p.Data, e.Name())); err != nil {
			return folders, err
		}
	}
	return folders, move(p.Gossip) // last, since peer.Earlier needs it after an interruption
}
