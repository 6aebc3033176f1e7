package files

import (
	"fmt"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/yamlread"
	"relevo.dev/relevo/avahi"
)

// unquoted returns a text without the quotes of a word processor around it.
func unquoted(n *yaml.Node) string {
	v := []rune(n.Value)
	last := len(v) - 1
	if n.Style != 0 || last < 1 || !strings.ContainsRune(plaintext.Quotes, v[0]) || !strings.ContainsRune(plaintext.Quotes, v[last]) {
		return n.Value
	}
	inner := string(v[1:last])
	if strings.ContainsRune(inner, v[0]) || strings.ContainsRune(inner, v[last]) {
		return n.Value // “a” and “b”
	}
	return strings.TrimSpace(inner)
}

// lenient passes a scalar on as a text, without spaces or a word processor's quotes around it.
func lenient(read yamlread.Reader) yamlread.Reader {
	return func(n *yaml.Node, path string) {
		text := *n
		text.Tag, text.Value = "!!str", strings.TrimSpace(unquoted(n))
		read(&text, path)
	}
}

// text passes a text to set. Unlike relevo.yaml, it takes numbers and truth values as they are written: a service may
// be called 2024.
func (d *decoder) text(set func(string) error) yamlread.Reader {
	return func(n *yaml.Node, path string) {
		v := unquoted(n)
		switch {
		case n.Kind != yaml.ScalarNode || yamlread.IsNull(n):
			d.Fail(n, path, "a text is needed")
		case strings.ContainsFunc(v, unicode.IsControl):
			d.Fail(n, path, "%s contains control characters", yamlread.Quote(v))
		case len(v) > maxText:
			d.Fail(n, path, "it has %d bytes, %d are allowed", len(v), maxText)
		default:
			if err := set(v); err != nil {
				d.Fail(n, path, "%v", err)
			}
		}
	}
}

func store(p *string) func(string) error {
	return func(v string) error {
		*p = v
		return nil
	}
}

// list reads each entry of a list of texts.
func (d *decoder) list(example string, read yamlread.Reader) yamlread.Reader {
	return func(n *yaml.Node, path string) {
		if n.Kind != yaml.SequenceNode || len(n.Content) > maxTXT {
			d.Fail(n, path, "a list of at most %d texts is needed, such as [%s]", maxTXT, example)
			return
		}
		for _, entry := range n.Content {
			read(entry, path)
		}
	}
}

// txt reads a list of key=value, or a mapping of keys to values.
func (d *decoder) txt(p *[]string) yamlread.Reader {
	add := func(n *yaml.Node, t string) {
		var err error
		if *p, err = avahi.AddTXT(*p, t); err != nil {
			d.notes = append(d.notes, &Error{File: d.File, Line: n.Line, Column: n.Column, Path: "txt", Msg: err.Error()})
		}
	}
	readEntry := func(n *yaml.Node, path string) {
		d.text(func(t string) error {
			add(n, t)
			return nil
		})(n, path)
	}
	return func(n *yaml.Node, path string) {
		if n.Kind != yaml.MappingNode || len(n.Content) > 2*maxTXT {
			d.list("path=/", readEntry)(n, path)
			return
		}
		for i := 0; i+1 < len(n.Content); i += 2 {
			k, v := n.Content[i], n.Content[i+1]
			if v.Kind != yaml.ScalarNode || strings.Contains(k.Value, "=") || strings.ContainsFunc(v.Value, unicode.IsControl) || len(k.Value)+len(v.Value) > maxText {
				d.Fail(v, path, "%s: a short text or number is needed", yamlread.Quote(k.Value))
				continue
			}
			add(v, k.Value+"="+unquoted(v))
		}
	}
}

// serviceType returns a type such as _http._tcp, also from the form in which avahi-browse shows it.
func serviceType(text string) (string, error) {
	t := avahi.WithoutLocal(text)
	if i := strings.LastIndex(t, "."); i >= 0 {
		t = t[:i] + strings.ToLower(t[i:])
	}
	if avahi.ValidType(t) {
		return t, nil
	}
	example := "_http._tcp or _sip._udp"
	if like := "_" + strings.ToLower(strings.Trim(t, "_")) + "._tcp"; avahi.KnownType(like) {
		example = like
	}
	return text, fmt.Errorf("%s: something like %s is needed", yamlread.Quote(text), example)
}

// subtype returns a subtype such as _printer, also from its full form _printer._sub._http._tcp.
func subtype(text string) (string, error) {
	sub, _, _ := strings.Cut(text, "._sub.")
	if !avahi.ValidSubtype(sub) {
		return text, fmt.Errorf("%s: something like _printer is needed", yamlread.Quote(text))
	}
	return sub, nil
}
