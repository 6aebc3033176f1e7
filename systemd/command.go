package systemd

import (
	"context"
	"slices"
	"strconv"
	"strings"
)

// commandPrefixes has the characters of ExecStart= for the flags that systemd reports.
var commandPrefixes = map[string]string{"ignore-failure": "-", "privileged": "+", "no-setuid": "!", "no-env-expand": ":"}

// EditCommand returns a drop-in that gives a service its own command, with edit applied to each argument. It returns ""
// if edit changes nothing, or if the service has not exactly one command that can be written down again.
func (m *Manager) EditCommand(ctx context.Context, unit string, edit func(argument string) string) (string, error) {
	props, err := m.serviceProperties(ctx, unit)
	if err != nil {
		return "", err
	}
	entries, _ := props["ExecStartEx"].([][]any)
	if len(entries) != 1 || len(entries[0]) < 3 {
		return "", nil
	}
	path, _ := entries[0][0].(string)
	argv, _ := entries[0][1].([]string)
	flags, _ := entries[0][2].([]string)
	edited := make([]string, len(argv))
	for i, argument := range argv {
		edited[i] = edit(argument)
	}
	if slices.Equal(argv, edited) {
		return "", nil
	}
	return commandDropIn(path, edited, flags), nil
}

// commandDropIn returns a drop-in that replaces ExecStart=, or "" for a flag that it does not know. argv begins with the
// program's name. systemd has resolved its specifiers, but not its variables.
func commandDropIn(path string, argv, flags []string) string {
	prefix := "@"
	for _, flag := range flags {
		if commandPrefixes[flag] == "" {
			return ""
		}
		prefix += commandPrefixes[flag]
	}
	words := []string{strconv.Quote(prefix + path)}
	for _, argument := range argv {
		words = append(words, strconv.Quote(argument))
	}
	return "[Service]\nExecStart=\nExecStart=" + strings.ReplaceAll(strings.Join(words, " "), "%", "%%") + "\n"
}
