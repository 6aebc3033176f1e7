package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/util/plaintext"
)

// maxSize limits the configuration file, in bytes. reference.yaml has 11 KiB.
const maxSize = 64 << 10

// maxErrors limits how many mistakes are listed; the others are counted.
const maxErrors = 50

// Error is one mistake in the file.
type Error struct {
	File         string
	Line, Column int    // both from 1; Line 0 = the file as a whole
	Path         string // such as candidate.vip.port; "" = no key
	Msg          string // what is wrong, and what is allowed
	// Passing means that the host has no usable name yet, and that the file itself may be
	// right. A host may get its name after its agent starts.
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

// Load reads and checks the file at path. It returns the errors of [Parse], or why the file
// cannot be read and what to do.
func Load(path string) (*Config, error) {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("read the configuration: %w; create a cluster with `relevo init`, join one with `relevo join`, or name another file", err)
	}
	if err != nil {
		return nil, fmt.Errorf("read the configuration: %w", err)
	}
	defer f.Close()
	return Parse(f, path)
}

// Parse reads and checks a configuration. Messages call the file name. It returns all mistakes
// together, as joined [*Error] values in the order of the file.
func Parse(r io.Reader, name string) (*Config, error) {
	c, err := parse(r, name, os.Hostname)
	if err == nil {
		c.applyBoard(func() Board { return ReadBoard("/", c.ChecksPath()) })
		c.applyManifests(kubeadm.Dir)
	}
	return c, err
}

func parse(r io.Reader, name string, hostname func() (string, error)) (*Config, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxSize+1))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	if len(text) > maxSize {
		return nil, &Error{File: name, Msg: fmt.Sprintf("is larger than %d KiB: this cannot be a relevo.yaml", maxSize>>10)}
	}
	text = plaintext.Decode(text)
	root, err := document(text, name)
	if err != nil {
		return nil, err
	}
	c := defaults()
	d := &decoder{file: name, lines: strings.Split(string(text), "\n"), nodes: map[string]*yaml.Node{}}
	d.section(root, "", schema(c))
	d.finish(c, hostname)
	if err := d.err(); err != nil {
		return nil, err
	}
	return c, nil
}

// document returns the top mapping of the file.
func document(text []byte, name string) (*yaml.Node, error) {
	empty := &Error{File: name, Line: 1, Column: 1, Msg: "is empty: at least `cluster: NAME` is needed"}
	dec := yaml.NewDecoder(bytes.NewReader(text))
	var doc, more yaml.Node
	if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
		return nil, empty
	} else if err != nil {
		return nil, syntaxError(name, text, err)
	}
	if err := dec.Decode(&more); err == nil {
		return nil, &Error{File: name, Line: more.Line, Column: more.Column, Msg: "a second document begins here: a file can only have one, remove the `---`"}
	} else if !errors.Is(err, io.EOF) {
		return nil, syntaxError(name, text, err)
	}
	if doc.Kind != yaml.DocumentNode || len(doc.Content) != 1 {
		return nil, empty
	}
	if root := doc.Content[0]; root.Kind != yaml.ScalarNode || root.Tag != "!!null" {
		return root, nil
	}
	return nil, empty
}

// syntaxError names the mistake for which the YAML parser gave up. If it is no common one, it gives
// the parser's own error a position.
func syntaxError(name string, text []byte, err error) error {
	if line, column, correction := findSyntaxMistake(string(text)); line > 0 {
		return &Error{File: name, Line: line, Column: column, Msg: correction}
	}
	msg := err.Error()
	e := &Error{File: name, Line: 1, Column: 1}
	if m := regexp.MustCompile(`^yaml: line (\d+): `).FindStringSubmatch(msg); m != nil {
		e.Line, _ = strconv.Atoi(m[1])
		msg = msg[len(m[0]):]
	}
	if lines := bytes.Split(text, []byte("\n")); e.Line >= 1 && e.Line <= len(lines) {
		line := lines[e.Line-1]
		e.Column = 1 + len(line) - len(bytes.TrimLeft(line, " "))
	}
	e.Msg = "is not valid YAML near this line: " + strings.TrimPrefix(msg, "yaml: ")
	return e
}
