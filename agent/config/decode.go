package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/yamlread"
)

// decoder collects mistakes while it reads the files.
type decoder struct {
	yamlread.Decoder
	// nodes holds the last value of each key in the files by its path, and each entry of a list by
	// "path=entry". Checks that compare keys use it.
	nodes  map[string]*yaml.Node
	fileOf map[*yaml.Node]string
	files  []string // in the order in which they were read
	// required and written tell which required keys no file has: the former lists each with the section that needs it,
	// the latter has all paths in lower case, so that a capital letter is one mistake and not two.
	required []requiredKey
	written  map[string]bool

	inDropIn bool
	partial  bool     // relevo.yaml is yet to be written, and will add to the drop-ins
	reserved []string // keys that are not read from drop-ins
}

type requiredKey struct {
	path    string
	section *yaml.Node
}

func newDecoder() *decoder {
	return &decoder{
		Paths:   allPaths,
		nodes:   map[string]*yaml.Node{},
		fileOf:  map[*yaml.Node]string{},
		written: map[string]bool{},
	}
}

// noteFile records that n and all below it are in the current file.
func (d *decoder) noteFile(n *yaml.Node) {
	if n == nil {
		return
	}
	d.fileOf[n] = d.File
	for _, child := range n.Content {
		d.noteFile(child)
	}
}

// Fail records a mistake at n, in whichever file that is; nil = the current file as a whole.
func (d *decoder) Fail(n *yaml.Node, path, format string, args ...any) {
	d.Decoder.Fail(n, path, format, args...)
	d.Errors[len(d.Errors)-1].File = cmp.Or(d.fileOf[n], d.File)
}

func (d *decoder) err() error {
	if len(d.Errors) == 0 {
		return nil
	}
	slices.SortStableFunc(d.Errors, func(a, b *Error) int {
		return cmp.Or(slices.Index(d.files, a.File)-slices.Index(d.files, b.File), a.Line-b.Line, a.Column-b.Column)
	})
	var all []error
	for i, e := range d.Errors {
		if i == maxErrors {
			all = append(all, &Error{File: e.File, Msg: fmt.Sprintf("and %d more errors", len(d.Errors)-i)})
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
		readers = append(readers, yamlread.Field{Key: f.key, Read: func(v *yaml.Node, path string) { d.field(v, path, f) }})
		key := yamlread.Join(path, f.key)
		if f.required && n.Kind == yaml.MappingNode && !slices.ContainsFunc(d.required, func(r requiredKey) bool { return r.path == key }) {
			d.required = append(d.required, requiredKey{key, n})
		}
	}
	for key, v := range d.Section(n, path, readers) {
		if key = yamlread.Join(path, key); !d.skips(v, key) {
			d.nodes[key] = v
		}
	}
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		d.written[yamlread.Join(path, strings.ToLower(n.Content[i].Value))] = true
	}
}

func (d *decoder) field(v *yaml.Node, path string, f field) {
	switch {
	case d.skips(v, path) || !d.straightQuotes(v, path):
	case f.off != nil && isFalse(v):
		f.off()
		d.forget(path)
	case f.sub != nil:
		d.section(v, path, f.sub())
	default:
		f.set(d, v, path)
	}
}

func isFalse(n *yaml.Node) bool {
	truth, ok := plaintext.Truth(n.Value)
	return n.Kind == yaml.ScalarNode && ok && !truth
}

// skips reports whether a value of a drop-in would override a reserved key.
func (d *decoder) skips(v *yaml.Node, path string) bool {
	return d.inDropIn && slices.ContainsFunc(d.reserved, func(key string) bool { return key == path || (under(key, path) && isFalse(v)) })
}

// forget drops what earlier files have written into a section.
func (d *decoder) forget(section string) {
	maps.DeleteFunc(d.nodes, func(key string, _ *yaml.Node) bool { return under(key, section) })
	maps.DeleteFunc(d.written, func(key string, _ bool) bool { return under(key, section) })
	d.required = slices.DeleteFunc(d.required, func(r requiredKey) bool { return under(r.path, section) })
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
