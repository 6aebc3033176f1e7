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

// record holds, by the name of the step, the changes that a move has made. It is kept in a file, for [Move.Undo].
type record map[string]change

// change holds the value of a place before and after its step.
type change struct {
	Was string `json:"was"` // "" = nothing
	Now string `json:"now"`
}

// loadRecord reads the file with the old and the new value of each step that was carried out, which Undo needs. The
// result is empty if the file does not exist.
func (m *Move) loadRecord() (record, error) {
	r := record{}
	text, err := durable.ReadBounded(m.cfg.Record, maxFileSize)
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

// saveRecord writes the file with the old and the new value of each step, for Undo, or removes it if r is empty.
func (m *Move) saveRecord(r record) error {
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
	for _, step := range m.steps {
		state, err := m.stateOf(ctx, step)
		if err != nil {
			return nil, fmt.Errorf("look at %s: %w", step.Name, err)
		}
		out = append(out, state)
	}
	return out, nil
}

// stateOf reads the present value of the certificate, kubeconfig or ConfigMap that step changes. It tells whether that
// value uses the virtual IP already, and which earlier value Undo would restore.
func (m *Move) stateOf(ctx context.Context, step Step) (State, error) {
	changes, err := m.loadRecord()
	if err != nil {
		return State{}, err
	}
	value, complete, err := step.read(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return State{Step: step, Done: true, Missing: true}, nil
	}
	usesVIP := value == step.want || (!step.IsCertificate && reachesVIP(value, m.vip(), m.lookup))
	recorded, isRecorded := changes[step.Name]
	return State{
		Step:    step,
		Now:     value,
		Done:    complete && usesVIP,
		Was:     recorded.Was,
		CanUndo: isRecorded,
	}, err
}

// CheckTarget returns an error unless the API answers at the new endpoint, with a certificate that is valid for it.
func (m *Move) CheckTarget(ctx context.Context) error {
	host, _ := splitEndpoint(m.Target)
	return checkCertificate(ctx, m.Target, host, m.roots)
}

// Do changes the certificate, kubeconfig or ConfigMap of a step to the virtual IP, unless that is done already. It
// records the old value first. Before a step that sends clients to the virtual IP, it waits until the API answers
// there, since only relevo's agent puts that address on the master.
func (m *Move) Do(ctx context.Context, step Step) error {
	if m.Obstacle != nil {
		return m.Obstacle
	}
	state, err := m.stateOf(ctx, step)
	if err != nil || state.Done {
		return err
	}
	if !step.IsCertificate {
		if err := retryForAMinute(ctx, m.CheckTarget); err != nil {
			return fmt.Errorf("nobody can be sent to the virtual IP yet: %w; relevo's agent puts it on the master: `relevo status` shows whether it does", err)
		}
	}
	changes, err := m.loadRecord()
	if err != nil {
		return err
	}
	original := state.Now
	if earlier := changes[step.Name]; original != "" && original == earlier.Now { // an interrupted run wrote this value, so keep the original one
		original = earlier.Was
	}
	changes[step.Name] = change{Was: original, Now: step.want}
	if err := m.saveRecord(changes); err != nil {
		return err
	}
	return step.write(ctx, step.want)
}

// Undo restores the value that a certificate, kubeconfig or ConfigMap had before its step. It does nothing if the step
// was never carried out, and fails if somebody else has changed the value since.
func (m *Move) Undo(ctx context.Context, step Step) error {
	changes, err := m.loadRecord()
	if err != nil {
		return err
	}
	recorded, isRecorded := changes[step.Name]
	if !isRecorded {
		return nil
	}
	value, complete, err := step.read(ctx)
	switch {
	case errors.Is(err, fs.ErrNotExist): // the place was removed since
	case err != nil:
		return err
	case value == recorded.Was && complete: // it is restored already
	case value != recorded.Was && value != recorded.Now:
		return fmt.Errorf("%s has %q, which relevo did not write: write %q there yourself, and run this command again", step.Name, value, recorded.Was)
	default:
		if err := step.write(ctx, recorded.Was); err != nil {
			return err
		}
	}
	delete(changes, step.Name)
	return m.saveRecord(changes)
}
