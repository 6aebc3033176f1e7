package systemd

import (
	"context"
	"errors"
	"fmt"
	"os/user"
	"strconv"
)

// StartEnvironment is the file with the variables that relevo gives a unit for one start. They are no setting of the
// host, so [Exec] leaves the file out.
const StartEnvironment = "/run/relevo/start.env"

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
	props, err := m.serviceProperties(ctx, unit)
	if err != nil {
		return Exec{}, err
	}
	return lastCommand(props), nil
}

func lastCommand(props map[string]any) Exec {
	list := execStart(props)
	return list[len(list)-1]
}

// CommandLine returns the command of a service that has only one, and its Environment=.
func (m *Manager) CommandLine(ctx context.Context, unit string) (argv, env []string, err error) {
	props, err := m.serviceProperties(ctx, unit)
	if err != nil {
		return nil, nil, err
	}
	list := execStart(props)
	if len(list) != 1 || list[0].Path == "" {
		return nil, nil, fmt.Errorf("look at %s: it needs exactly one command in ExecStart=", unit)
	}
	return append([]string{list[0].Path}, list[0].Args...), list[0].Environment, nil
}

// User returns the ID of the user that a service runs as.
func (m *Manager) User(ctx context.Context, unit string) (uid int, err error) {
	props, err := m.serviceProperties(ctx, unit)
	if err != nil {
		return 0, err
	}
	name, _ := props["User"].(string)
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

// serviceProperties returns the properties that a unit has as a service.
func (m *Manager) serviceProperties(ctx context.Context, unit string) (map[string]any, error) {
	conn, err := m.connect(ctx)
	if err != nil {
		return nil, fmt.Errorf("look at %s: %w", unit, err)
	}
	props, err := conn.GetUnitTypePropertiesContext(ctx, unit, "Service")
	if err != nil {
		return nil, fmt.Errorf("look at %s: %w", unit, err)
	}
	return props, nil
}

// execStart returns the commands of a service, at least one. Without an ExecStart= the only one
// has no path.
func execStart(props map[string]any) []Exec {
	shared := sharedExecSettings(props)
	// An entry has the path, the arguments, and fields that do not matter here. The first
	// argument is the program's name, which may differ from the path.
	entries, _ := props["ExecStart"].([][]any)
	if len(entries) == 0 {
		return []Exec{shared}
	}
	var commands []Exec
	for _, entry := range entries {
		command := shared
		if len(entry) > 1 {
			command.Path, _ = entry[0].(string)
			if args, ok := entry[1].([]string); ok && len(args) > 0 {
				command.Args = args[1:]
			}
		}
		commands = append(commands, command)
	}
	return commands
}

// sharedExecSettings reads from a service's properties what all its commands share: everything but Path and Args.
func sharedExecSettings(props map[string]any) (shared Exec) {
	const (
		mayBeMissingField  = 1 // in an entry of EnvironmentFiles, after the path
		ignoreFailureField = 2 // in an entry of ExecStartPre, after the path and the arguments
	)
	shared.Environment, _ = props["Environment"].([]string)
	files, _ := props["EnvironmentFiles"].([][]any)
	for _, file := range files {
		if len(file) == 0 {
			continue
		}
		if path, ok := file[0].(string); ok && path != StartEnvironment {
			shared.EnvironmentFiles = append(shared.EnvironmentFiles, path)
		}
	}
	preCommands, _ := props["ExecStartPre"].([][]any)
	shared.Needs = append(neededPaths(files, mayBeMissingField), neededPaths(preCommands, ignoreFailureField)...)
	if props["DynamicUser"] != true {
		shared.User, _ = props["User"].(string)
	}
	return shared
}

// neededPaths returns the path in field 0 of each entry that is mandatory, which means that its field at the index
// optionalField is false.
func neededPaths(entries [][]any, optionalField int) (paths []string) {
	for _, entry := range entries {
		if len(entry) <= optionalField || entry[optionalField] != false {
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
	conn, err := m.connect(ctx)
	if err != nil {
		return nil, fmt.Errorf("look at %s: %w", unit, err)
	}
	values := map[string]string{}
	for _, kind := range []string{"Unit", "Service"} {
		props, err := conn.GetUnitTypePropertiesContext(ctx, unit, kind)
		if err != nil {
			return nil, fmt.Errorf("look at %s: %w", unit, err)
		}
		for _, name := range names {
			if v, ok := props[name]; ok {
				values[name] = fmt.Sprint(v)
			}
		}
	}
	return values, nil
}
