package systemd

import (
	"context"
	"errors"
	"fmt"
	"os/user"
	"strconv"
)

// Exec holds what a service runs, as systemd has read it from the unit and its drop-ins.
type Exec struct {
	Path             string   // the program; "" = there is none
	Args             []string // the arguments after the program's name
	Environment      []string // NAME=value
	EnvironmentFiles []string // paths of files that may be missing
	Needs            []string // environment files and programs of ExecStartPre= without which the start fails
	User             string   // "" = root, or a user that systemd creates
}

// Exec returns the last ExecStart= of a service.
func (m *Manager) Exec(ctx context.Context, unit string) (Exec, error) {
	list, err := m.execStart(ctx, unit)
	if err != nil {
		return Exec{}, err
	}
	return list[len(list)-1], nil
}

// CommandLine returns the command of a service that has only one, and its Environment=.
func (m *Manager) CommandLine(ctx context.Context, unit string) (argv, env []string, err error) {
	list, err := m.execStart(ctx, unit)
	switch {
	case err != nil:
		return nil, nil, err
	case len(list) != 1 || list[0].Path == "":
		return nil, nil, fmt.Errorf("look at %s: it needs exactly one command in ExecStart=", unit)
	}
	return append([]string{list[0].Path}, list[0].Args...), list[0].Environment, nil
}

// User returns the ID of the user that a service runs as.
func (m *Manager) User(ctx context.Context, unit string) (uid int, err error) {
	c, err := m.connect(ctx)
	if err != nil {
		return 0, fmt.Errorf("look at %s: %w", unit, err)
	}
	p, err := c.GetUnitTypePropertiesContext(ctx, unit, "Service")
	if err != nil {
		return 0, fmt.Errorf("look at %s: %w", unit, err)
	}
	name, _ := p["User"].(string)
	if name == "" {
		return 0, nil
	}
	u, err := user.Lookup(name)
	if errors.As(err, new(user.UnknownUserError)) {
		u, err = user.LookupId(name)
	}
	if err != nil {
		return 0, fmt.Errorf("look at the user of %s: %w", unit, err)
	}
	return strconv.Atoi(u.Uid)
}

// execStart returns the commands of a service, at least one. Without an ExecStart= the only one
// has no path.
func (m *Manager) execStart(ctx context.Context, unit string) ([]Exec, error) {
	c, err := m.connect(ctx)
	if err != nil {
		return nil, fmt.Errorf("look at %s: %w", unit, err)
	}
	p, err := c.GetUnitTypePropertiesContext(ctx, unit, "Service")
	if err != nil {
		return nil, fmt.Errorf("look at %s: %w", unit, err)
	}
	var all Exec
	all.Environment, _ = p["Environment"].([]string)
	// a(sb): path, and whether it may be missing.
	files, _ := p["EnvironmentFiles"].([][]any)
	for _, f := range files {
		if len(f) > 0 {
			if path, ok := f[0].(string); ok {
				all.EnvironmentFiles = append(all.EnvironmentFiles, path)
			}
		}
	}
	before, _ := p["ExecStartPre"].([][]any)
	all.Needs = append(neededPaths(files, 1), neededPaths(before, 2)...)
	if p["DynamicUser"] != true {
		all.User, _ = p["User"].(string)
	}
	// a(sasbttttuii): path, arguments, ignore failure, times, pid, code, status. The first
	// argument is the program's name, which may differ from the path.
	var out []Exec
	list, _ := p["ExecStart"].([][]any)
	for _, command := range list {
		e := all
		if len(command) > 1 {
			e.Path, _ = command[0].(string)
			if args, ok := command[1].([]string); ok && len(args) > 0 {
				e.Args = args[1:]
			}
		}
		out = append(out, e)
	}
	if len(out) == 0 {
		out = []Exec{all}
	}
	return out, nil
}

// neededPaths returns the path with which each entry begins, unless its field at optional is true.
func neededPaths(entries [][]any, optional int) (paths []string) {
	for _, entry := range entries {
		if len(entry) <= optional || entry[optional] != false {
			continue
		}
		if path, ok := entry[0].(string); ok {
			paths = append(paths, path)
		}
	}
	return paths
}

// Show returns properties of a unit as text. Properties that the unit does not have are left
// out.
func (m *Manager) Show(ctx context.Context, unit string, names ...string) (map[string]string, error) {
	c, err := m.connect(ctx)
	if err != nil {
		return nil, fmt.Errorf("look at %s: %w", unit, err)
	}
	out := map[string]string{}
	for _, kind := range []string{"Unit", "Service"} {
		p, err := c.GetUnitTypePropertiesContext(ctx, unit, kind)
		if err != nil {
			return nil, fmt.Errorf("look at %s: %w", unit, err)
		}
		for _, n := range names {
			if v, ok := p[n]; ok {
				out[n] = fmt.Sprint(v)
			}
		}
	}
	return out, nil
}
