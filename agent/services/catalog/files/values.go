package files

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/avahi"
)

func quote(s string) string {
	if len(s) > 60 {
		return fmt.Sprintf("%q…", strings.ToValidUTF8(s[:60], "?"))
	}
	return fmt.Sprintf("%q", s)
}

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

// text also takes numbers and truth values as they are written: a service may be called 2024.
func (d *decoder) text(p *string, key string) func(*yaml.Node) {
	return func(n *yaml.Node) {
		v := unquoted(n)
		switch {
		case n.Kind != yaml.ScalarNode || n.Tag == "!!null":
			d.fail(n, "%s: a text is needed", key)
		case strings.ContainsFunc(v, unicode.IsControl):
			d.fail(n, "%s: %s contains control characters", key, quote(v))
		case len(v) > maxText:
			d.fail(n, "%s: it has %d bytes, %d are allowed", key, len(v), maxText)
		default:
			*p = v
		}
	}
}

// integer also takes a number in quotes.
func (d *decoder) integer(p *int, key string, low, high int) func(*yaml.Node) {
	return func(n *yaml.Node) {
		v, err := strconv.Atoi(strings.TrimSpace(unquoted(n)))
		if n.Kind != yaml.ScalarNode || err != nil || v < low || v > high {
			d.fail(n, "%s: %s: a whole number from %d to %d is needed", key, quote(n.Value), low, high)
			return
		}
		*p = v
	}
}

// boolean also takes the truth values of YAML 1.1, and those in quotes.
func (d *decoder) boolean(p *bool, key string) func(*yaml.Node) {
	return func(n *yaml.Node) {
		v, ok := plaintext.Truth(unquoted(n))
		if !ok {
			d.fail(n, "%s: %s: true or false is needed", key, quote(n.Value))
			return
		}
		*p = v
	}
}

func (d *decoder) duration(p *time.Duration, key string, low, high time.Duration) func(*yaml.Node) {
	return func(n *yaml.Node) {
		v, err := plaintext.Duration(unquoted(n))
		if n.Kind == yaml.ScalarNode && err == nil && v >= low && v <= high {
			*p = v
			return
		}
		unit := ""
		if _, err := strconv.Atoi(n.Value); err == nil {
			unit = " has no unit"
		}
		d.fail(n, "%s: %s%s: a time from %v to %s is needed, such as 10s", key, quote(n.Value), unit, low, strings.TrimSuffix(high.String(), "0m0s"))
	}
}

// texts reads a list of texts.
func (d *decoder) texts(key, example string, add func(*yaml.Node, string)) func(*yaml.Node) {
	return func(n *yaml.Node) {
		if n.Kind != yaml.SequenceNode || len(n.Content) > maxTXT {
			d.fail(n, "%s: a list of at most %d texts is needed, such as [%s]", key, maxTXT, example)
			return
		}
		for _, c := range n.Content {
			var s string
			before := len(d.errs)
			if d.text(&s, key)(c); len(d.errs) == before {
				add(c, s)
			}
		}
	}
}

// txt reads a list of key=value, or a mapping of keys to values.
func (d *decoder) txt(p *[]string) func(*yaml.Node) {
	add := func(n *yaml.Node, t string) {
		var err error
		if *p, err = avahi.AddTXT(*p, t); err != nil {
			d.notes = append(d.notes, &Error{d.file, n.Line, n.Column, "txt: " + err.Error()})
		}
	}
	return func(n *yaml.Node) {
		if n.Kind != yaml.MappingNode || len(n.Content) > 2*maxTXT {
			d.texts("txt", "path=/", add)(n)
			return
		}
		for i := 0; i+1 < len(n.Content); i += 2 {
			k, v := n.Content[i], n.Content[i+1]
			if v.Kind != yaml.ScalarNode || strings.Contains(k.Value, "=") || strings.ContainsFunc(v.Value, unicode.IsControl) || len(k.Value)+len(v.Value) > maxText {
				d.fail(v, "txt: %s: a short text or number is needed", quote(k.Value))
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
	return text, fmt.Errorf("%s: something like %s is needed", quote(text), example)
}

// subtype returns a subtype such as _printer, also from its full form _printer._sub._http._tcp.
func subtype(text string) (string, error) {
	sub, _, _ := strings.Cut(text, "._sub.")
	if !avahi.ValidSubtype(sub) {
		return text, fmt.Errorf("%s: something like _printer is needed", quote(text))
	}
	return sub, nil
}
