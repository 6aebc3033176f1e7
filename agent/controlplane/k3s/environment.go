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

// environment returns the variables that systemd gives a unit: those of the unit itself, and
// over them those of its files. Of several files the last one wins.
func environment(root string, e systemd.Exec) (map[string]setting, []error) {
	env := map[string]setting{}
	for _, l := range e.Environment {
		if name, value, ok := strings.Cut(l, "="); ok {
			env[name] = setting{text: value, from: name + " in the unit's environment"}
		}
	}
	var errs []error
	for _, pattern := range e.EnvironmentFiles {
		files := []string{hostPath(root, pattern)}
		if strings.ContainsAny(pattern, "*?[") {
			files, _ = filepath.Glob(files[0])
		}
		for _, f := range files[:min(len(files), maxFiles)] {
			path := hostPath("/", strings.TrimPrefix(f, filepath.Clean(root)))
			text, err := readSmallFile(f)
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

// parseValue reads one value, and returns the text after it.
func parseValue(text string) (value, rest string) {
	var b []byte
	keep := 0 // the length of b without blanks at its end
	quote := byte(0)
	begins := true // a quote counts here
	for i := 0; i < len(text); i++ {
		c := text[i]
		escaped := c == '\\' && quote != '\'' && i+1 < len(text)
		switch {
		case escaped:
			i++
			if quote == '"' && !strings.ContainsRune("\"\\`$\n", rune(text[i])) {
				b = append(b, '\\')
			}
			if text[i] != '\n' && (quote != 0 || text[i] != '\r') {
				b = append(b, text[i])
			}
			begins = begins && quote != 0
			keep = len(b)
		case quote != 0 && c == quote:
			quote = 0
		case quote != 0:
			b = append(b, c)
			keep = len(b)
		case c == '\n' || c == '\r':
			return string(b[:keep]), text[i:]
		case begins && (c == '"' || c == '\''):
			quote = c
		case c == ' ' || c == '\t':
			if !begins {
				b = append(b, c)
			}
		default:
			b, begins = append(b, c), false
			keep = len(b)
		}
	}
	return string(b[:keep]), ""
}

// expand replaces the variables in a unit's arguments as systemd does: ${NAME} anywhere, and
// $NAME as a word of its own, which may become several words.
func (s *Settings) expand(args []string) []string {
	var out []string
	for _, a := range args {
		if name, is := strings.CutPrefix(a, "$"); is && name != "" && !strings.ContainsAny(name, "${") {
			out = append(out, strings.Fields(s.env[name].text)...)
			continue
		}
		for from := 0; ; {
			i := strings.Index(a[from:], "${")
			if i < 0 {
				break
			}
			i += from
			name, rest, closed := strings.Cut(a[i+2:], "}")
			if !closed {
				break
			}
			value := s.env[name].text
			a, from = a[:i]+value+rest, i+len(value)
		}
		out = append(out, strings.ReplaceAll(a, "$$", "$"))
	}
	return slices.Clip(out)
}

// Arguments returns the arguments that systemd passes to a k3s process, after it has replaced
// the variables.
func Arguments(root string, e systemd.Exec) []string {
	var s Settings
	s.env, _ = environment(root, e) // Read reports its errors
	return s.expand(e.Args)
}

// Variables returns the environment that systemd gives a unit.
func Variables(root string, e systemd.Exec) map[string]string {
	env, _ := environment(root, e) // systemd starts no unit with a file that it cannot read
	out := map[string]string{}
	for name, v := range env {
		out[name] = v.text
	}
	return out
}
