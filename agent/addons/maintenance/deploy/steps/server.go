package steps

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

var errNoServerUnit = errors.New("no unit runs `k3s server`: run the command again")

func (t *task) serverUnit(ctx context.Context) (string, error) {
	found := t.Detect(ctx)
	if found.Server == nil {
		return "", errNoServerUnit
	}
	return found.Units[0], nil
}

func (t *task) enableAndStart(ctx context.Context, unit string) error {
	if err := t.Systemctl(ctx, "enable", unit); err != nil {
		return err
	}
	return t.Systemctl(ctx, "start", "--no-block", unit)
}

// startServer lets the first server make the cluster. relevo adopts it afterwards, as it would one of an operator.
func (t *task) startServer(ctx context.Context) error {
	unit, err := t.serverUnit(ctx)
	if err != nil {
		return err
	}
	if t.Config.Candidate != nil {
		return t.startReinstalled(ctx, unit)
	}
	if err := t.allowFreshStart(ctx); err != nil {
		return err
	}
	if err := t.enableAndStart(ctx, unit); err != nil {
		return err
	}
	err = t.awaitServer(ctx, unit)
	if wait.IsPermanent(err) {
		// Else it would make the cluster from settings that the operator is still correcting.
		return errors.Join(err, t.Systemctl(ctx, "disable", "--now", unit))
	}
	return err
}

// startReinstalled starts the server of a master whose k3s was uninstalled. The agent starts it only in a promotion.
func (t *task) startReinstalled(ctx context.Context, unit string) error {
	s, err := t.AwaitQuorum(ctx)
	if err != nil || s.Master == nil || s.Master.Node != t.Config.Node || s.Master.State != api.MasterServes {
		return err
	}
	if path := host.DatasetOf(t.Config).MissingFile(ctx); path != "" {
		return fmt.Errorf("the datastore %s is missing, so k3s would begin an empty cluster: `relevo status` tells what to do", path)
	}
	return t.Systemctl(ctx, "start", "--no-block", unit)
}

// allowFreshStart makes sure that no candidate has the data of a cluster. If there was one, which was taken back, the voters
// would wait for its data for ever: this host's takes its place.
func (t *task) allowFreshStart(ctx context.Context) error {
	s, err := t.AwaitQuorum(ctx)
	if err != nil {
		return err
	}
	all, err := t.Agent.Members(ctx)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(all.Members, func(m api.Member) bool { return m.Candidate }) {
		return errors.New("the cluster has got a candidate since the plan was made: run the command again")
	}
	if s.Term == 0 {
		return nil
	}
	return takeover.SeedJournal(filepath.Join(t.Config.DataDir, "takeover.json"), s.Term)
}

// awaitServer waits until the API of this host tells its clients the virtual IP.
func (t *task) awaitServer(ctx context.Context, unit string) error {
	watch := t.watchUnit(ctx, unit)
	return t.Until(ctx, func() error {
		if err := watch.checkRunning(ctx); err != nil {
			return err
		}
		f, err := queryAPI(ctx, t.DataDir, t.Port)
		if err != nil {
			return err
		}
		if !slices.Equal(f.Advertised, []netip.Addr{t.VIP.Addr()}) {
			return fmt.Errorf("k3s advertises %v instead of the virtual IP", f.Advertised)
		}
		return nil
	})
}

// restartForVIP restarts a server that was there before, unless its new settings are in force.
func (t *task) restartForVIP(ctx context.Context) error {
	unit, err := t.serverUnit(ctx)
	if err != nil {
		return err
	}
	if !t.Detect(ctx).Runs { // another host is the master by now
		return nil
	}
	if f, err := queryAPI(ctx, t.DataDir, t.Port); err != nil || !slices.Equal(f.Advertised, []netip.Addr{t.VIP.Addr()}) {
		if err := t.Systemctl(ctx, "try-restart", "--no-block", unit); err != nil {
			return err
		}
	}
	return t.awaitServer(ctx, unit)
}

// becomeCandidate writes the section `candidate:`, and has the agent take it over.
func (t *task) becomeCandidate(ctx context.Context) error {
	if t.Config.Candidate == nil {
		if err := t.writeCandidate(ctx); err != nil {
			return err
		}
	}
	unit, err := t.serverUnit(ctx)
	if err != nil {
		return err
	}
	restarted, forced := false, false
	return t.watchUnit(ctx, unit).until(ctx, func() error {
		s, err := t.Status(ctx)
		switch isCandidate := s.Role == api.RoleMaster || s.Role == api.RoleStandby; {
		case err != nil:
			return err
		case !isCandidate && !restarted:
			restarted = true
			if err := t.Systemctl(ctx, "restart", "--no-block", host.Unit); err != nil {
				return err
			}
			return errors.New("the agent is restarting")
		case !isCandidate:
			return errors.New("the agent is restarting; if this stays, `journalctl -u relevo` there shows why")
		case s.Master != nil && s.Master.State == api.MasterServes && s.Master.HasWorkingAPI():
			return nil
		case t.First && !forced && (s.Master == nil || s.Master.Node != t.Config.Node) && t.isOnlyCandidateAfterUndo(s):
			_, err = t.Agent.Do(ctx, api.Order{Verb: api.VerbFailover, To: t.Config.Node, Force: true, By: t.By, Why: "a new k3s was deployed"})
			if err != nil {
				return err
			}
			forced = true
		}
		return errors.New("waiting for the master's API")
	})
}

// isOnlyCandidateAfterUndo reports whether this host is the only candidate of a cluster that had another master. It has no copy, so
// the voters do not choose it by themselves.
func (t *task) isOnlyCandidateAfterUndo(s api.Status) bool {
	m, err := t.readMarker()
	return err == nil && m.Brought && s.Term > 0 && !slices.ContainsFunc(s.Standbys, func(st api.Standby) bool { return st.Node != t.Config.Node })
}

func (t *task) writeCandidate(ctx context.Context) error {
	found := t.Detect(ctx)
	if found.Server == nil {
		return errNoServerUnit
	}
	features := detect.NewCluster
	if t.Role == api.RoleStandby {
		master, err := t.fetchKeys(ctx, api.ForServer)
		if err != nil {
			return err
		}
		features = detect.Features{PodFailover: master.PodFailover}
	}
	found.Port = t.Port
	return durable.Edit(config.DefaultPath, func(was []byte) ([]byte, error) {
		text, cfg, err := setup.WithCandidate(was, found, t.VIP, features, t.Name)
		if err == nil {
			err = host.CheckControlPlane(ctx, cfg)
		}
		if err != nil {
			return nil, fmt.Errorf("%s does not become a candidate: %w", t.Config.Node, err)
		}
		return text, nil
	})
}
