// Package yamlread reads the YAML files that people write for relevo. It reports every mistake with its position
// and, for the common ones, the correction. It does no I/O, and the caller limits the size of the text.
package yamlread

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/plaintext"
)

// Error is one mistake in the file.
type Error struct {
	File         string
	Line, Column int    // both from 1; Line 0 = the file as a whole
	Path         string // such as candidate.vip.port; "" = no key
	Msg          string // what is wrong, and what is allowed
	// Passing means that the file may be right, and the cause may end by itself: a host may get its
	// name after its agent starts.
	Passing bool
}

// Error returns "file:line:column: key: message".
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString(e.File)
	if e.Line > 0 {
		fmt.Fprintf(&b, ":%d:%d", e.Line, max(e.Column, 1))
	}
	b.WriteString(": ")
	if e.Path != "" {
		b.WriteString(e.Path + ": ")
	}
	b.WriteString(e.Msg)
	return b.String()
}

// Decoder collects the mistakes of one file.
type Decoder struct {
	File string
	// Paths lists every key of the format, such as check.tcp. It is called only to explain a mistake.
	Paths  func() []string
	Errors []*Error

	lines []string
}

// Fail records a mistake at n; nil = the file as a whole.
func (d *Decoder) Fail(n *yaml.Node, path, format string, args ...any) {
	e := &Error{File: d.File, Path: path, Msg: fmt.Sprintf(format, args...)}
	if n != nil {
		e.Line, e.Column = n.Line, n.Column
	}
	d.Errors = append(d.Errors, e)
}

// Parse returns the content of the first document, which is nil if that is empty or not valid. second is the
// next document, if there is one.
func (d *Decoder) Parse(text []byte) (root, second *yaml.Node) {
	d.lines = strings.Split(string(text), "\n")
	dec := yaml.NewDecoder(bytes.NewReader(text))
	var first, next yaml.Node
	err := dec.Decode(&first)
	if err == nil {
		err = dec.Decode(&next)
	}
	switch {
	case err == nil:
		second = &next
	case !errors.Is(err, io.EOF):
		d.Errors = append(d.Errors, d.syntaxError(err))
		return nil, nil
	}
	if n := findGarbled(&first); n != nil {
		d.Fail(n, "", plaintext.SaveAsUTF8)
		return nil, nil
	}
	if len(first.Content) != 1 || IsNull(first.Content[0]) {
		return nil, second
	}
	return first.Content[0], second
}

// findGarbled returns the first key or value below n that was saved in another encoding, or nil.
func findGarbled(n *yaml.Node) *yaml.Node {
	if plaintext.IsGarbled(n.Value) {
		return n
	}
	for _, child := range n.Content {
		if found := findGarbled(child); found != nil {
			return found
		}
	}
	return nil
}

// line returns a line by its number; "" = there is none. The parser also counts Unicode's line separators.
func (d *Decoder) line(number int) string {
	if number < 1 || number > len(d.lines) {
		return ""
	}
	return d.lines[number-1]
}

// syntaxError names the mistake for which the YAML parser gave up. If it is no common one, it gives
// the parser's own error a position.
func (d *Decoder) syntaxError(err error) *Error {
	if strings.Contains(d.line(1), "\x00") { // UTF-16 without a byte order mark
		return &Error{File: d.File, Line: 1, Msg: plaintext.SaveAsUTF8}
	}
	if line, column, correction := d.findSyntaxMistake(); line > 0 {
		return &Error{File: d.File, Line: line, Column: column, Msg: correction}
	}
	msg := err.Error()
	e := &Error{File: d.File, Line: 1}
	if m := regexp.MustCompile(`^yaml: line (\d+): `).FindStringSubmatch(msg); m != nil {
		e.Line, _ = strconv.Atoi(m[1])
		msg = msg[len(m[0]):]
	}
	line := d.line(e.Line)
	e.Column = 1 + len(line) - len(strings.TrimLeft(line, " "))
	e.Msg = "is not valid YAML near this line: " + strings.TrimPrefix(msg, "yaml: ")
	return e
}
