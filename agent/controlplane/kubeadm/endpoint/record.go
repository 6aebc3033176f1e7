package endpoint

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"relevo.dev/relevo/agent/util/durable"
)

// record notes for each step what was there before.
type record map[string]change

type change struct {
	Was string `json:"was"` // "" = nothing
	Now string `json:"now"`
}

func (m *Move) load() (record, error) {
	r := record{}
	text, err := durable.ReadBounded(m.cfg.Record, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		return nil, fmt.Errorf("read what the cluster had before: %s: %w; move that file away to go on without it", m.cfg.Record, err)
	}
	return r, nil
}

func (m *Move) save(r record) error {
	if len(r) == 0 {
		if err := os.Remove(m.cfg.Record); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(m.cfg.Record), 0o700); err != nil {
		return err
	}
	if err := durable.Replace(m.cfg.Record, append(text, '\n'), 0o600); err != nil {
		return fmt.Errorf("note what the cluster had before: %w", err)
	}
	return nil
}

// State is a step as it is now.
type State struct {
	Step
	Now     string // the value; "" = none
	Done    bool   // it leads to the virtual IP, or the cluster does not have the place
	Missing bool   // the cluster does not have the place
	Was     string // what Undo brings back
	CanUndo bool
}

// Look returns the state of all steps.
func (m *Move) Look(ctx context.Context) (out []State, err error) {
	for _, s := range m.steps {
		now, err := m.look(ctx, s)
		if err != nil {
			return nil, fmt.Errorf("look at %s: %w", s.Name, err)
		}
		out = append(out, now)
	}
	return out, nil
}

func (m *Move) look(ctx context.Context, s Step) (State, error) {
	r, err := m.load()
	if err != nil {
		return State{}, err
	}
	value, whole, err := s.read(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return State{Step: s, Done: true, Missing: true}, nil
	}
	done := value == s.want || !s.Stays && reaches(value, m.vip(), m.lookup)
	was, noted := r[s.Name]
	return State{Step: s, Now: value, Done: whole && done, Was: was.Was, CanUndo: noted}, err
}

// Answers tries whether the API answers at the virtual IP.
func (m *Move) Answers(ctx context.Context) error {
	host, _ := split(m.Target)
	return serves(ctx, m.Target, host, m.roots)
}

// Do carries a step out, unless it is done already. Before it sends anybody to the virtual IP, it waits until the
// API answers there: only relevo's agent puts that address on the master.
func (m *Move) Do(ctx context.Context, s Step) error {
	if m.Obstacle != nil {
		return m.Obstacle
	}
	now, err := m.look(ctx, s)
	if err != nil || now.Done {
		return err
	}
	if !s.Stays {
		if err := until(ctx, m.Answers); err != nil {
			return fmt.Errorf("nobody can be sent to the virtual IP yet: %w; relevo's agent puts it on the master: `relevo status` shows whether it does", err)
		}
	}
	r, err := m.load()
	if err != nil {
		return err
	}
	was := now.Now
	if c := r[s.Name]; was != "" && was == c.Now { // that is our own change, which was interrupted
		was = c.Was
	}
	r[s.Name] = change{Was: was, Now: s.want}
	if err := m.save(r); err != nil {
		return err
	}
	return s.write(ctx, s.want)
}

// Undo brings back what was there before the step. It does nothing if the step was never carried out.
func (m *Move) Undo(ctx context.Context, s Step) error {
	r, err := m.load()
	if err != nil {
		return err
	}
	c, noted := r[s.Name]
	if !noted {
		return nil
	}
	value, whole, err := s.read(ctx)
	switch {
	case errors.Is(err, fs.ErrNotExist): // it was removed since
	case err != nil:
		return err
	case value == c.Was && whole:
	case value != c.Was && value != c.Now:
		return fmt.Errorf("%s has %q, which relevo did not write: write %q there yourself, and run this command again", s.Name, value, c.Was)
	default:
		if err := s.write(ctx, c.Was); err != nil {
			return err
		}
	}
	delete(r, s.Name)
	return m.save(r)
}
