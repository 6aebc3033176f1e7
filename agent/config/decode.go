package config

import (
	"errors"
	"fmt"
	"sort"
	"strings"
	"sync"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/yamlread"
)

// decoder collects mistakes while it reads the file.
type decoder struct {
	yamlread.Decoder
	// nodes holds the value of each key in the file by its path, and each entry of a list by
	// "path=entry". Checks that compare keys use it.
	nodes map[string]*yaml.Node
}

func newDecoder(file string) *decoder {
	return &decoder{Decoder: yamlread.Decoder{File: file, Paths: allPaths}, nodes: map[string]*yaml.Node{}}
}

func (d *decoder) err() error {
	if len(d.Errors) == 0 {
		return nil
	}
	sort.SliceStable(d.Errors, func(i, j int) bool {
		a, b := d.Errors[i], d.Errors[j]
		if a.Line != b.Line {
			return a.Line < b.Line
		}
		return a.Column < b.Column
	})
	var all []error
	for i, e := range d.Errors {
		if i == maxErrors {
			all = append(all, &Error{File: d.File, Msg: fmt.Sprintf("and %d more errors", len(d.Errors)-i)})
			break
		}
		all = append(all, e)
	}
	return errors.Join(all...)
}

// section reads a mapping with the keys of a part of the schema.
func (d *decoder) section(n *yaml.Node, path string, fields []field) {
	var readers []yamlread.Field
	for _, f := range fields {
		read := func(v *yaml.Node, path string) {
			switch {
			case !d.straightQuotes(v, path):
			case f.sub != nil:
				d.section(v, path, f.sub())
			default:
				f.set(d, v, path)
			}
		}
		readers = append(readers, yamlread.Field{Key: f.key, Read: read, Required: f.required})
	}
	for key, v := range d.Section(n, path, readers) {
		d.nodes[yamlread.Join(path, key)] = v
	}
}

// straightQuotes refuses the quotes of a word processor, which would become part of a name or path.
func (d *decoder) straightQuotes(n *yaml.Node, path string) bool {
	if v := strings.Trim(n.Value, plaintext.Quotes); n.Kind == yaml.ScalarNode && v != n.Value {
		d.Fail(n, path, "%s has the quotes of a word processor: write %q", yamlread.Quote(n.Value), v)
		return false
	}
	return true
}

// allPaths returns every possible key by its path, in the order of the schema.
var allPaths = sync.OnceValue(func() []string {
	var out []string
	var walk func(path string, fields []field)
	walk = func(path string, fields []field) {
		for _, f := range fields {
			p := yamlread.Join(path, f.key)
			out = append(out, p)
			if f.sub != nil {
				walk(p, f.sub())
			}
		}
	}
	walk("", schema(defaults()))
	return out
})
