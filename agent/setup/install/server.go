package install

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
)

// status returns the cluster's, once this board's agent is part of it.
func (b *board) status(ctx context.Context) (api.Status, error) {
	s, err := b.agent.Status(ctx)
	if err == nil && !s.Quorum.HaveQuorum {
		err = errors.New("its agent has not found the voters yet")
	}
	return s, err
}

// awaitVoters returns that status, for a step that may be repeated just after a boot.
func (b *board) awaitVoters(ctx context.Context) (s api.Status, err error) {
	err = b.until(ctx, func() (err error) {
		s, err = b.status(ctx)
		return err
	})
	return s, err
}

func serverUnit(ctx context.Context) (string, error) {
	if found := host.Look(ctx); found.Server != nil {
		return found.Units[0], nil
	}
	return "", errors.New("it has no unit that runs `k3s server`: run the command again")
}

// startServer lets the first server make the cluster. relevo adopts it afterwards, as it would one of a person.
func (b *board) startServer(ctx context.Context) error {
	unit, err := serverUnit(ctx)
	if err != nil {
		return err
	}
	if b.cfg.Candidate != nil {
		return b.startReinstalled(ctx, unit)
	}
	if err := b.vouch(ctx); err != nil {
		return err
	}
	if err := cmp.Or(systemctl(ctx, "enable", unit), systemctl(ctx, "start", "--no-block", unit)); err != nil {
		return err
	}
	err = b.awaitServer(ctx, unit)
	if errors.As(err, new(fatal)) {
		// Else it would make the cluster from settings that the operator is still correcting.
		return errors.Join(err, systemctl(ctx, "disable", "--now", unit))
	}
	return err
}

// startReinstalled starts the server of a master whose k3s was uninstalled. The agent starts it only in a promotion.
func (b *board) startReinstalled(ctx context.Context, unit string) error {
	s, err := b.awaitVoters(ctx)
	if err != nil || s.Master == nil || s.Master.Node != b.cfg.Node || s.Master.State != api.MasterServes {
		return err
	}
	if path := host.DatasetOf(b.cfg).Missing(ctx); path != "" {
		return fmt.Errorf("the datastore %s is missing, so k3s would begin an empty cluster: `relevo status` tells what to do", path)
	}
	return systemctl(ctx, "start", "--no-block", unit)
}

// vouch makes sure that no candidate has the data of a cluster. If there was one, which was taken back, the voters
// would wait for its data for ever: this board's takes its place.
func (b *board) vouch(ctx context.Context) error {
	s, err := b.awaitVoters(ctx)
	if err != nil {
		return err
	}
	all, err := b.agent.Members(ctx)
	if err != nil || slices.ContainsFunc(all.Members, func(m api.Member) bool { return m.Candidate }) {
		return cmp.Or(err, errors.New("the cluster has got a candidate since the plan was made: run the command again"))
	}
	if s.Term == 0 {
		return nil
	}
	return takeover.Vouch(filepath.Join(b.cfg.DataDir, "takeover.json"), s.Term)
}

// awaitServer waits until the API of this board tells its clients the virtual IP.
func (b *board) awaitServer(ctx context.Context, unit string) error {
	watch := b.watchUnit(ctx, unit)
	return b.until(ctx, func() error {
		if err := watch.running(ctx); err != nil {
			return err
		}
		f, err := askAPI(ctx, b.DataDir, b.Port)
		if err == nil && !slices.Equal(f.Advertised, []netip.Addr{b.VIP.Addr()}) {
			err = fmt.Errorf("k3s tells its agents %v, and not the virtual IP", f.Advertised)
		}
		return err
	})
}

// advertise restarts a server that was there before, unless its new settings are in force.
func (b *board) advertise(ctx context.Context) error {
	unit, err := serverUnit(ctx)
	if found := host.Look(ctx); err != nil || !found.Runs { // another board is the master by now
		return err
	}
	if f, err := askAPI(ctx, b.DataDir, b.Port); err != nil || !slices.Equal(f.Advertised, []netip.Addr{b.VIP.Addr()}) {
		if err := systemctl(ctx, "try-restart", "--no-block", unit); err != nil {
			return err
		}
	}
	return b.awaitServer(ctx, unit)
}

// becomeCandidate writes the section `candidate:`, and has the agent take it over.
func (b *board) becomeCandidate(ctx context.Context) error {
	if b.cfg.Candidate == nil {
		if err := b.writeCandidate(ctx); err != nil {
			return err
		}
	}
	unit, err := serverUnit(ctx)
	if err != nil {
		return err
	}
	var s api.Status
	restarted, forced := false, false
	return b.watchUnit(ctx, unit).until(ctx, func() (err error) {
		s, err = b.status(ctx)
		switch isCandidate := s.Role == api.RoleMaster || s.Role == api.RoleStandby; {
		case err != nil:
			return err
		case !isCandidate && !restarted:
			restarted = true
			return cmp.Or(systemctl(ctx, "restart", "--no-block", host.Unit), errors.New("its agent restarts"))
		case !isCandidate:
			return errors.New("its agent restarts; if this stays, `journalctl -u relevo` there shows why")
		case s.Master != nil && s.Master.State == api.MasterServes && s.Master.API == "ok":
			return nil
		case b.First && !forced && (s.Master == nil || s.Master.Node != b.cfg.Node) && b.vouched(s):
			_, err = b.agent.Do(ctx, api.Order{Verb: api.VerbFailover, To: b.cfg.Node, Force: true, By: b.By, Why: "a new k3s was deployed"})
			forced = err == nil
		}
		return cmp.Or(err, errors.New("waiting for the master's API"))
	})
}

// vouched reports whether this board is the only candidate of a cluster that had another master. It has no copy, so
// the voters do not choose it by themselves.
func (b *board) vouched(s api.Status) bool {
	m, err := b.marker()
	return err == nil && m.Brought && s.Term > 0 && !slices.ContainsFunc(s.Standbys, func(st api.Standby) bool { return st.Node != b.cfg.Node })
}

func (b *board) writeCandidate(ctx context.Context) error {
	found, synchronous := host.Look(ctx), true
	if found.Server == nil {
		return errors.New("it has no unit that runs `k3s server`: run the command again")
	}
	if b.Role == api.RoleStandby {
		master, err := b.keys(ctx, api.ForServer)
		if err != nil {
			return err
		}
		synchronous = master.Synchronous
	}
	found.Port = b.Port
	return durable.Edit(config.DefaultPath, func(was []byte) ([]byte, error) {
		text, cfg, err := setup.WithCandidate(was, found, b.VIP, synchronous, b.Name)
		if err == nil {
			err = host.Try(ctx, cfg)
		}
		if err != nil {
			return nil, fmt.Errorf("it does not become a candidate: %w", err)
		}
		return text, nil
	})
}
