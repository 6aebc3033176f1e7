package steps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

func serverUnit(ctx context.Context) (string, error) {
	if found := host.Look(ctx); found.Server != nil {
		return found.Units[0], nil
	}
	return "", errors.New("it has no unit that runs `k3s server`: run the command again")
}

// startServer lets the first server make the cluster. relevo adopts it afterwards, as it would one of a person.
func (t *task) startServer(ctx context.Context) error {
	unit, err := serverUnit(ctx)
	if err != nil {
		return err
	}
	if t.Config.Candidate != nil {
		return t.startReinstalled(ctx, unit)
	}
	if err := t.vouch(ctx); err != nil {
		return err
	}
	if err := cmp.Or(t.Systemctl(ctx, "enable", unit), t.Systemctl(ctx, "start", "--no-block", unit)); err != nil {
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
	if path := host.DatasetOf(t.Config).Missing(ctx); path != "" {
		return fmt.Errorf("the datastore %s is missing, so k3s would begin an empty cluster: `relevo status` tells what to do", path)
	}
	return t.Systemctl(ctx, "start", "--no-block", unit)
}

// vouch makes sure that no candidate has the data of a cluster. If there was one, which was taken back, the voters
// would wait for its data for ever: this board's takes its place.
func (t *task) vouch(ctx context.Context) error {
	s, err := t.AwaitQuorum(ctx)
	if err != nil {
		return err
	}
	all, err := t.Agent.Members(ctx)
	if err != nil || slices.ContainsFunc(all.Members, func(m api.Member) bool { return m.Candidate }) {
		return cmp.Or(err, errors.New("the cluster has got a candidate since the plan was made: run the command again"))
	}
	if s.Term == 0 {
		return nil
	}
	return takeover.Vouch(filepath.Join(t.Config.DataDir, "takeover.json"), s.Term)
}

// awaitServer waits until the API of this board tells its clients the virtual IP.
func (t *task) awaitServer(ctx context.Context, unit string) error {
	watch := t.watchUnit(ctx, unit)
	return t.Until(ctx, func() error {
		if err := watch.running(ctx); err != nil {
			return err
		}
		f, err := askAPI(ctx, t.DataDir, t.Port)
		if err == nil && !slices.Equal(f.Advertised, []netip.Addr{t.VIP.Addr()}) {
			err = fmt.Errorf("k3s tells its agents %v, and not the virtual IP", f.Advertised)
		}
		return err
	})
}

// advertise restarts a server that was there before, unless its new settings are in force.
func (t *task) advertise(ctx context.Context) error {
	unit, err := serverUnit(ctx)
	if found := host.Look(ctx); err != nil || !found.Runs { // another board is the master by now
		return err
	}
	if f, err := askAPI(ctx, t.DataDir, t.Port); err != nil || !slices.Equal(f.Advertised, []netip.Addr{t.VIP.Addr()}) {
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
	unit, err := serverUnit(ctx)
	if err != nil {
		return err
	}
	var s api.Status
	restarted, forced := false, false
	return t.watchUnit(ctx, unit).until(ctx, func() (err error) {
		s, err = t.Status(ctx)
		switch isCandidate := s.Role == api.RoleMaster || s.Role == api.RoleStandby; {
		case err != nil:
			return err
		case !isCandidate && !restarted:
			restarted = true
			return cmp.Or(t.Systemctl(ctx, "restart", "--no-block", host.Unit), errors.New("its agent restarts"))
		case !isCandidate:
			return errors.New("its agent restarts; if this stays, `journalctl -u relevo` there shows why")
		case s.Master != nil && s.Master.State == api.MasterServes && s.Master.API == "ok":
			return nil
		case t.First && !forced && (s.Master == nil || s.Master.Node != t.Config.Node) && t.vouched(s):
			_, err = t.Agent.Do(ctx, api.Order{Verb: api.VerbFailover, To: t.Config.Node, Force: true, By: t.By, Why: "a new k3s was deployed"})
			forced = err == nil
		}
		return cmp.Or(err, errors.New("waiting for the master's API"))
	})
}

// vouched reports whether this board is the only candidate of a cluster that had another master. It has no copy, so
// the voters do not choose it by themselves.
func (t *task) vouched(s api.Status) bool {
	m, err := t.marker()
	return err == nil && m.Brought && s.Term > 0 && !slices.ContainsFunc(s.Standbys, func(st api.Standby) bool { return st.Node != t.Config.Node })
}

func (t *task) writeCandidate(ctx context.Context) error {
	found, synchronous := host.Look(ctx), true
	if found.Server == nil {
		return errors.New("it has no unit that runs `k3s server`: run the command again")
	}
	if t.Role == api.RoleStandby {
		master, err := t.keys(ctx, api.ForServer)
		if err != nil {
			return err
		}
		synchronous = master.Synchronous
	}
	found.Port = t.Port
	return durable.Edit(config.DefaultPath, func(was []byte) ([]byte, error) {
		text, cfg, err := setup.WithCandidate(was, found, t.VIP, synchronous, t.Name)
		if err == nil {
			err = host.Try(ctx, cfg)
		}
		if err != nil {
			return nil, fmt.Errorf("it does not become a candidate: %w", err)
		}
		return text, nil
	})
}
