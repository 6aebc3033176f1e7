package hotstandby

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"
)

// errTakeover is the cause with which Hold ends the wait for a start.
var errTakeover = errors.New("a takeover has begun")

// Hold begins a takeover: it pauses the API server with SIGSTOP and kills the read-only kine, so that the real
// datastore can be put in place. From here on Warm does nothing, until Cool. If the API server is not usable, or if
// reuse is false, Hold ends it instead, and the takeover starts it anew.
func (s *Standby) Hold(ctx context.Context, reuse bool) {
	s.mu.Lock()
	s.takingOver = true
	if s.cancelStart != nil {
		s.cancelStart(errTakeover)
	}
	s.mu.Unlock()
	s.work.Lock()
	defer s.work.Unlock()
	current, p, _ := s.snapshot()
	if current == cold {
		return
	}
	err := errors.New("this host takes over with its own data")
	if current == held && !reuse {
		err = errors.New("its cache would outlast the takeover")
	} else if current != warm {
		err = errors.New("it has not started yet")
	} else if reuse {
		err = s.checkUsable(ctx)
	}
	if err == nil {
		err = s.cfg.Systemd.Signal(ctx, p.unit, syscall.SIGSTOP)
	}
	if err == nil {
		err = s.cfg.Systemd.EndSandbox(ctx, replicaService)
	}
	if err != nil {
		s.giveUp(ctx, err)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = held
	s.heldAt = s.cfg.Clock()
}

// An API server exits if a step of its start takes too long: the shortest limits are 20 s to reach the datastore, and
// 30 s to check the default roles. They run on during a pause. So one that had run for less than startPeriod, and may
// still have been starting, is not resumed after more than maxPauseInStart.
const (
	startPeriod     = time.Minute
	maxPauseInStart = 10 * time.Second
)

// checkPause returns an error if the paused API server might exit once it continues.
func (s *Standby) checkPause() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if pause := s.cfg.Clock() - s.heldAt; s.heldAt-s.startedAt < startPeriod && pause > maxPauseInStart {
		return fmt.Errorf("its start was interrupted for %v", pause.Round(time.Second))
	}
	return nil
}

// Resume lets the API server that Hold has paused continue, and opens its port, if unit is the API server's unit. The
// real datastore must have been started. After a failure the API server is ended, and the takeover starts it anew.
func (s *Standby) Resume(ctx context.Context, unit string) {
	s.work.Lock()
	defer s.work.Unlock()
	current, p, _ := s.snapshot()
	if unit != p.unit || current != held {
		return
	}
	limited, cancel := context.WithTimeout(ctx, s.cfg.StartTimeout/2) // kine may rebuild its database first
	defer cancel()
	// An API server that finds no datastore waits a second before it tries again, so it continues only when kine listens.
	err := awaitPort(limited, p.datastore)
	if err == nil {
		err = s.checkPause()
	}
	if err == nil {
		err = s.cfg.Systemd.Signal(limited, p.unit, syscall.SIGCONT)
	}
	if err == nil {
		err = s.cfg.openPorts(limited)
	}
	if err == nil {
		err = s.cfg.Systemd.Start(ctx, p.unit) // waits for the end of a start that Hold has interrupted
	}
	if err == nil {
		err = removeMark(s.cfg.markPath)
	}
	if err != nil {
		s.giveUp(ctx, err)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = cold // it is an ordinary part of the control plane now
	s.resumed = true
}

// giveUp ends the API server during a takeover, which then starts it anew.
func (s *Standby) giveUp(ctx context.Context, why error) {
	s.cfg.Log.Info("the takeover has to start the API server", "why", why)
	if err := s.stopProcesses(context.WithoutCancel(ctx)); err != nil {
		s.cfg.Log.Error("the API server that ran on the replica did not end", "err", err)
	}
}
