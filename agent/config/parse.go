package config

import (
	"io"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/yamlread"
)

// maxSize limits each file of the configuration, in bytes. reference.yaml has 11 KiB.
const maxSize = 64 << 10

// These limit the drop-ins together. A mistake takes a hundred times the memory of its text.
const (
	maxDropIns     = 100
	maxDropInBytes = 128 << 10
)

// maxErrors limits how many mistakes are listed; the others are counted.
const maxErrors = 50

// Error is one mistake in the file.
type Error = yamlread.Error

// Load reads and checks the file at path together with its drop-ins. It returns the errors of [Files.Parse], or why
// a file cannot be read and what to do.
func Load(path string) (*Config, error) {
	files, err := ReadFiles(path)
	if err != nil {
		return nil, err
	}
	return files.Parse()
}

// Parse is [Files.Parse] for a text that has no drop-ins. Messages call it name.
func Parse(r io.Reader, name string) (*Config, error) {
	main, err := readFrom(r, name)
	if err != nil {
		return nil, err
	}
	return Files{Main: main}.Parse()
}

// parse is [Parse] without what depends on the board.
func parse(r io.Reader, name string, hostname func() (string, error)) (*Config, error) {
	main, err := readFrom(r, name)
	if err != nil {
		return nil, err
	}
	return newDecoder().decode(Files{Main: main}, hostname)
}

// decode reads one file after the other into the same configuration, and then checks the result as a whole.
func (d *decoder) decode(files Files, hostname func() (string, error)) (*Config, error) {
	if err := files.checkLimits(); err != nil {
		return nil, err
	}
	c := defaults()
	readable := true
	isCandidate := false
	for i, file := range files.All() {
		d.inDropIn = i > 0
		root, ok := d.document(file)
		readable = readable && ok
		if root != nil {
			d.section(root, "", schema(c))
		}
		if !d.inDropIn {
			isCandidate = c.Candidate != nil
		}
	}
	if !readable { // the other checks would miss its keys
		return nil, d.err()
	}
	// One drop-in can serve all hosts, also those that only vote, or that become candidates later.
	if !isCandidate && !d.given("kind") && !d.given("units") {
		c.Candidate = nil
	}
	d.File = files.Main.Path
	d.finish(c, hostname)
	if err := d.err(); err != nil {
		return nil, err
	}
	return c, nil
}

// document returns the top mapping of a file; nil = it has none. Only relevo.yaml must have one.
func (d *decoder) document(file File) (root *yaml.Node, ok bool) {
	d.File = file.Path
	d.files = append(d.files, file.Path)
	if len(file.Text) > maxSize {
		d.Fail(nil, "", "is larger than %d KiB: this cannot be a relevo.yaml", maxSize>>10)
		return nil, false
	}
	before := len(d.Errors)
	root, second := d.Parse(plaintext.Decode(file.Text))
	switch {
	case len(d.Errors) > before:
	case second != nil:
		d.Fail(second, "", "a second document begins here: a file can only have one, remove the `---`")
	case root == nil && !d.inDropIn && !d.partial:
		d.Fail(&yaml.Node{Line: 1, Column: 1}, "", "is empty: at least `cluster: NAME` is needed")
	default:
		d.noteFile(root)
		return root, true
	}
	return nil, false
}
