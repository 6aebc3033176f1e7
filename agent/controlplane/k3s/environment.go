package k3s

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/systemd"
)

// unitEnvironment returns the variables that systemd gives a unit. Those of an EnvironmentFile= override those of
// Environment=, and a later file overrides an earlier one. A missing file is skipped.
func unitEnvironment(root string, command systemd.Exec) (map[string]setting, []error) {
	env := map[string]setting{}
	for _, assignment := range command.Environment {
		if name, value, ok := strings.Cut(assignment, "="); ok {
			env[name] = setting{text: value, from: name + " in the unit's environment"}
		}
	}
	var errs []error
	for _, pattern := range command.EnvironmentFiles {
		files := []string{hostPath(root, pattern)}
		if strings.ContainsAny(pattern, "*?[") {
			files, _ = filepath.Glob(files[0])
		}
		for _, file := range files[:min(len(files), maxFiles)] {
			path := hostPath("/", strings.TrimPrefix(file, filepath.Clean(root)))
			text, err := readSmallFile(file)
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", path, withoutPath(err)))
				continue
			}
			for name, value := range parseEnvironmentFile(string(text)) {
				env[name] = setting{text: value, from: name + " in " + path}
			}
		}
	}
	return env, errs
}

// parseEnvironmentFile reads the text of an EnvironmentFile= as systemd does
// (src/basic/env-file.c). Quotes count only at the beginning of a value or after another quoted
// part.
func parseEnvironmentFile(text string) map[string]string {
	const blanks = " \t\r\n"
	out := map[string]string{}
	for text != "" {
		text = strings.TrimLeft(text, blanks)
		if text == "" {
			break
		}
		if text[0] == '#' || text[0] == ';' {
			text = text[lineEnd(text):]
			continue
		}
		end := lineEnd(text)
		name, _, ok := strings.Cut(text[:end], "=")
		if !ok {
			text = text[end:]
			continue
		}
		var value string
		value, text = parseValue(text[len(name)+1:])
		out[strings.TrimRight(name, blanks)] = value
	}
	return out
}

func lineEnd(text string) int {
	if i := strings.IndexAny(text, "\r\n"); i >= 0 {
		return i
	}
	return len(text)
}

// parseValue reads one value of an environment file, with its quotes and escapes, and returns the text after it.
func parseValue(text string) (value, rest string) {
	var unescaped []byte
	trimmedLen := 0      // the length of unescaped without the unquoted blanks at its end
	quote := byte(0)     // the quote that is open; 0 = none
	quoteMayOpen := true // true at the start of the value and after a quoted part
	for i := 0; i < len(text); i++ {
		c := text[i]
		escaped := c == '\\' && quote != '\'' && i+1 < len(text)
		switch {
		case escaped:
			i++
			if quote == '"' && !strings.ContainsRune("\"\\`$\n", rune(text[i])) {
				unescaped = append(unescaped, '\\')
			}
			if text[i] != '\n' && (quote != 0 || text[i] != '\r') {
				unescaped = append(unescaped, text[i])
			}
			quoteMayOpen = quoteMayOpen && quote != 0
			trimmedLen = len(unescaped)
		case quote != 0 && c == quote:
			quote = 0
		case quote != 0:
			unescaped = append(unescaped, c)
			trimmedLen = len(unescaped)
		case c == '\n' || c == '\r':
			return string(unescaped[:trimmedLen]), text[i:]
		case quoteMayOpen && (c == '"' || c == '\''):
			quote = c
		case c == ' ' || c == '\t':
			if !quoteMayOpen {
				unescaped = append(unescaped, c)
			}
		default:
			unescaped = append(unescaped, c)
			quoteMayOpen = false
			trimmedLen = len(unescaped)
		}
	}
	return string(unescaped[:trimmedLen]), ""
}

// expand replaces the variables in a unit's arguments as systemd does: ${NAME} anywhere, and
// $NAME as a word of its own, which may become several words.
func (s *Settings) expand(args []string) []string {
	var out []string
	for _, arg := range args {
		if name, found := strings.CutPrefix(arg, "$"); found && name != "" && !strings.ContainsAny(name, "${") {
			out = append(out, strings.Fields(s.env[name].text)...)
			continue
		}
		for from := 0; ; {
			i := strings.Index(arg[from:], "${")
			if i < 0 {
				break
			}
			i += from
			name, rest, closed := strings.Cut(arg[i+2:], "}")
			if !closed {
				break
			}
			value := s.env[name].text
			arg = arg[:i] + value + rest
			from = i + len(value)
		}
		out = append(out, strings.ReplaceAll(arg, "$$", "$"))
	}
	return slices.Clip(out)
}

// Arguments returns the arguments that systemd passes to a k3s process, after it has replaced
// the variables.
func Arguments(root string, e systemd.Exec) []string {
	var s Settings
	s.env, _ = unitEnvironment(root, e) // Read reports the errors
	return s.expand(e.Args)
}

// Variables returns the environment that systemd gives a unit.
func Variables(root string, e systemd.Exec) map[string]string {
	env, _ := unitEnvironment(root, e) // systemd starts no unit with a file that it cannot read
	out := map[string]string{}
	for name, v := range env {
		out[name] = v.text
	}
	return out
}
