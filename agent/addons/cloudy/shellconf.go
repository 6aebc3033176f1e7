package cloudy

import (
	"errors"
	"strings"
)

// parse reads lines of KEY=value like a shell: quotes, backslashes, comments, several on a
// line, `export`. What a shell would execute is reported as a problem, and the variable keeps
// its value.
func (r *confReader) parse(path, text string) {
	for i, line := range strings.Split(text, "\n") {
		rest := strings.TrimSpace(line)
		for rest != "" && rest[0] != '#' {
			word, after, err := shellWord(rest)
			if err != nil {
				r.noteProblem("%s:%d: %v; the line is skipped from there", path, i+1, err)
				break
			}
			rest = strings.TrimLeft(after, " \t\r;")
			if word == "export" {
				continue
			}
			key, value, ok := strings.Cut(word, "=")
			if !ok || !isVariableName(key) {
				r.noteProblem("%s:%d: %.40q is not KEY=value", path, i+1, word)
				break // the rest are arguments of a command
			}
			r.vars[key] = value
		}
	}
}

func isVariableName(key string) bool {
	for i, c := range key {
		if !(c == '_' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || i > 0 && c >= '0' && c <= '9') {
			return false
		}
	}
	return key != ""
}

// shellWord returns the first word of a line without its quotes, and the rest.
func shellWord(line string) (word, rest string, err error) {
	var b strings.Builder
	quote := byte(0)
	for i := 0; i < len(line); i++ {
		c := line[i]
		switch {
		case quote != 0 && c == quote:
			quote = 0
		case quote == '\'':
			b.WriteByte(c)
		case c == '\\':
			if i++; i == len(line) {
				return "", "", errors.New("continued lines are not read")
			}
			if c = line[i]; quote == '"' && !strings.ContainsRune("\"\\$`", rune(c)) {
				b.WriteByte('\\')
			}
			b.WriteByte(c)
		case c == '$' || c == '`':
			return "", "", errors.New("variables and commands are not read")
		case quote == '"':
			b.WriteByte(c)
		case c == '\'' || c == '"':
			quote = c
		case strings.IndexByte(" \t\r;", c) >= 0:
			return b.String(), line[i:], nil
		case strings.IndexByte("|&<>()", c) >= 0:
			return "", "", errors.New("commands are not read")
		default:
			b.WriteByte(c)
		}
	}
	if quote != 0 {
		return "", "", errors.New("a quotation mark is not closed")
	}
	return b.String(), "", nil
}
