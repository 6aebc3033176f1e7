package config

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// YAML returns c as a relevo.yaml that leaves nothing to defaults. Parsing it returns c again.
func (c *Config) YAML() string {
	fields := schema(c)
	at := func(key string) int { return slices.IndexFunc(fields, func(f field) bool { return f.key == key }) }
	dns := fields[at("dns")] // It is shown beside domains.
	fields = slices.Delete(fields, at("dns"), at("dns")+1)
	var w writer
	w.fields(0, slices.Insert(fields, at("domains")+1, dns)...)
	return w.b.String()
}

type writer struct{ b strings.Builder }

// unquoted is a text that needs no quotes, although it begins with a digit.
type unquoted string

// fields writes keys of the schema with their present values.
func (w *writer) fields(depth int, fields ...field) {
	for _, f := range fields {
		if f.omitted {
			continue
		}
		switch now := f.now.(type) {
		case nil:
			w.raw(depth, f.key, "")
			w.fields(depth+1, f.sub()...)
		case []string:
			w.list(depth, f.key, now)
		case time.Duration:
			w.raw(depth, f.key, Short(now))
		case netip.Addr:
			w.str(depth, f.key, string(now.AppendTo(nil))) // empty if there is none
		case bool, int, unquoted:
			w.raw(depth, f.key, fmt.Sprint(now))
		default:
			w.str(depth, f.key, fmt.Sprint(now))
		}
	}
}

// raw writes a key and a value that needs no quotes; "" starts a section.
func (w *writer) raw(depth int, key, value string) {
	w.b.WriteString(strings.Repeat("  ", depth) + key + ":")
	if value != "" {
		w.b.WriteString(" " + value)
	}
	w.b.WriteByte('\n')
}

func (w *writer) str(depth int, key, value string) { w.raw(depth, key, Scalar(value)) }

func (w *writer) list(depth int, key string, values []string) {
	if len(values) == 0 {
		w.raw(depth, key, "[]")
		return
	}
	w.raw(depth, key, "")
	for _, v := range values {
		fmt.Fprintf(&w.b, "%s- %s\n", strings.Repeat("  ", depth+1), Scalar(v))
	}
}

// plain matches texts that need no quotes in YAML, and keyword those that some parsers read as
// truth values or null.
var (
	plain   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z/][A-Za-z0-9/._-]*$`) })
	keyword = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?i:true|false|yes|no|on|y|n|null)$`) })
)

// Scalar returns a text as a value of YAML. A name such as 4 or no needs quotes there.
func Scalar(s string) string {
	if plain().MatchString(s) && !keyword().MatchString(s) {
		return s
	}
	return strconv.Quote(s)
}
