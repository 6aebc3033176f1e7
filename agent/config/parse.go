package config

import (
	"errors"
	"fmt"
	"io"
	"os"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/yamlread"
)

// maxSize limits the configuration file, in bytes. reference.yaml has 11 KiB.
const maxSize = 64 << 10

// maxErrors limits how many mistakes are listed; the others are counted.
const maxErrors = 50

// Error is one mistake in the file.
type Error = yamlread.Error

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
	d := newDecoder(name)
	root, err := d.document(plaintext.Decode(text))
	if err != nil {
		return nil, err
	}
	c := defaults()
	d.section(root, "", schema(c))
	d.finish(c, hostname)
	if err := d.err(); err != nil {
		return nil, err
	}
	return c, nil
}

// document returns the top mapping of the file.
func (d *decoder) document(text []byte) (*yaml.Node, error) {
	root, second := d.Parse(text)
	switch {
	case second != nil:
		d.Fail(second, "", "a second document begins here: a file can only have one, remove the `---`")
	case root == nil && len(d.Errors) == 0:
		d.Fail(&yaml.Node{Line: 1, Column: 1}, "", "is empty: at least `cluster: NAME` is needed")
	}
	return root, d.err()
}
