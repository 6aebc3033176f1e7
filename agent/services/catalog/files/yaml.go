package files

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/services/catalog/check"
	"relevo.dev/relevo/agent/util/plaintext"
)

// Service is one service as a file describes it.
type Service struct {
	Name        string // %h stands for this host's name
	Type        string
	Subtypes    []string
	Description string
	Host        string     // host name for Addr; "" = made from the address
	Addr        netip.Addr // zero = this host's own
	Port        int
	TXT         []string
	Public      bool        // the community may see it
	Marked      bool        // domains: true
	Withheld    bool        // domains: false
	Check       *check.Spec // nil = none
}

// Error is one mistake in a file.
type Error struct {
	File         string
	Line, Column int // from 1; 0 = the file as a whole
	Msg          string
}

func (e *Error) Error() string {
	if e.Line == 0 {
		return e.File + ": " + e.Msg
	}
	return fmt.Sprintf("%s:%d:%d: %s", e.File, e.Line, max(e.Column, 1), e.Msg)
}

// Limits of a file.
const (
	maxSize     = 64 << 10 // bytes
	maxServices = 200      // in one file
	maxTXT      = 64
	maxText     = 400 // bytes of any text
)

// ParseYAML reads one service or a list of them. Messages call the file name. Services without
// mistakes are returned as well.
func ParseYAML(name string, text []byte) (out []Service, errs []*Error) {
	text = plaintext.Decode(text)
	if isXML(text) { // only the name of the file is wrong
		return ParseXML(name, text)
	}
	dec := yaml.NewDecoder(bytes.NewReader(text))
	var doc, more yaml.Node
	if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
		return nil, nil // only comments
	} else if err != nil {
		return nil, []*Error{syntax(name, text, err)}
	}
	if err := dec.Decode(&more); err == nil {
		errs = append(errs, &Error{name, more.Line, more.Column, "a second document begins here and is not read: write several services as a list, each with `- name:`"})
	} else if !errors.Is(err, io.EOF) {
		return nil, []*Error{syntax(name, text, err)}
	}
	nodes := doc.Content
	if len(nodes) == 1 && nodes[0].Kind == yaml.SequenceNode {
		nodes = nodes[0].Content
	}
	for i, n := range nodes {
		if i == maxServices {
			errs = append(errs, &Error{name, n.Line, n.Column, fmt.Sprintf("only the first %d services of a file are read: move the others to another file", maxServices)})
			break
		}
		if n.Kind == yaml.ScalarNode && n.Tag == "!!null" && len(nodes) == 1 {
			break
		}
		d := decoder{file: name}
		s := d.service(n)
		if len(d.errs) == 0 {
			out = append(out, s)
		}
		errs = append(append(errs, d.errs...), d.notes...)
	}
	return out, errs
}

func syntax(name string, text []byte, err error) *Error {
	if line, column, what := findSyntaxMistake(string(text)); line > 0 {
		return &Error{name, line, column, what}
	}
	e := &Error{File: name, Line: 1, Msg: "is not valid YAML near this line: " + strings.TrimPrefix(err.Error(), "yaml: ")}
	if m := regexp.MustCompile(`^yaml: line (\d+): `).FindStringSubmatch(err.Error()); m != nil {
		e.Line, _ = strconv.Atoi(m[1])
		e.Msg = "is not valid YAML near this line: " + err.Error()[len(m[0]):]
	}
	return e
}

// decoder reads one service and collects its mistakes.
type decoder struct {
	file  string
	errs  []*Error
	notes []*Error // what is left out of a service that is announced all the same
}

func (d *decoder) fail(n *yaml.Node, format string, args ...any) {
	d.errs = append(d.errs, &Error{d.file, n.Line, n.Column, fmt.Sprintf(format, args...)})
}

// section passes each value of a mapping to the function for its key.
func (d *decoder) section(n *yaml.Node, what string, fields map[string]func(*yaml.Node)) (seen map[string]*yaml.Node) {
	seen = map[string]*yaml.Node{}
	known := strings.Join(slices.Sorted(maps.Keys(fields)), ", ")
	if n.Kind != yaml.MappingNode {
		d.fail(n, "%s is needed here, with keys: %s", what, known)
		return seen
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		k, v := n.Content[i], n.Content[i+1]
		set := fields[k.Value]
		if small := strings.ToLower(k.Value); set == nil && fields[small] != nil {
			d.fail(k, "unknown key %s: write %s", quote(k.Value), small)
			seen[small] = v
			continue
		}
		switch {
		case k.Kind != yaml.ScalarNode || set == nil:
			d.fail(k, "unknown key %s: known are %s", quote(k.Value), known)
		case seen[k.Value] != nil:
			d.fail(k, "%s is given twice: first at line %d", k.Value, seen[k.Value].Line)
		case v.Kind == yaml.AliasNode || v.Anchor != "" || v.Style&yaml.TaggedStyle != 0:
			d.fail(v, "%s: anchors, aliases and tags are not allowed: write the value out", k.Value)
		default:
			set(v)
		}
		seen[k.Value] = v
	}
	return seen
}

func (d *decoder) service(n *yaml.Node) (s Service) {
	addr := ""
	seen := d.section(n, "a service", map[string]func(*yaml.Node){
		"name": d.text(&s.Name, "name"),
		"type": d.text(&s.Type, "type"),
		"subtypes": d.texts("subtypes", "_printer", func(n *yaml.Node, text string) {
			sub, err := subtype(text)
			if err != nil {
				d.fail(n, "subtypes: %v", err)
			}
			s.Subtypes = append(s.Subtypes, sub)
		}),
		"port":        d.integer(&s.Port, "port", 1, 65535),
		"description": d.text(&s.Description, "description"),
		"txt":         d.txt(&s.TXT),
		"host":        d.text(&s.Host, "host"),
		"address":     d.text(&addr, "address"),
		"cloudy":      d.boolean(&s.Public, "cloudy"),
		"domains":     d.boolean(&s.Marked, "domains"),
		"check":       func(*yaml.Node) {}, // read below, because it needs the port
	})
	if n.Kind != yaml.MappingNode {
		return s
	}
	s.Withheld = seen["domains"] != nil && !s.Marked
	for _, k := range []string{"name", "type", "port"} {
		if seen[k] == nil {
			d.fail(n, "%s is missing", k)
		}
	}
	if t := seen["type"]; t != nil && s.Type != "" {
		var err error
		if s.Type, err = serviceType(s.Type); err != nil {
			d.fail(t, "type: %v", err)
		}
	}
	if seen["name"] != nil && s.Name == "" && len(d.errs) == 0 {
		d.fail(seen["name"], "name: is empty")
	}
	if addr != "" {
		a, err := netip.ParseAddr(addr)
		if err != nil || a.IsUnspecified() || a.IsMulticast() || a.IsLoopback() || a.Zone() != "" {
			d.fail(seen["address"], "address: %s: the IP address of one host is needed", quote(addr))
		}
		s.Addr = a.Unmap()
	}
	if c := seen["check"]; c != nil && c.Kind != yaml.AliasNode {
		s.Check = d.check(c, s)
	}
	return s
}

// check reads how a service is checked.
func (d *decoder) check(n *yaml.Node, s Service) *check.Spec {
	c := &check.Spec{Interval: 10 * time.Second, Timeout: 2 * time.Second}
	host := ""
	if s.Addr.IsValid() {
		host = s.Addr.String()
	}
	own := net.JoinHostPort(host, strconv.Itoa(s.Port))
	seen := d.section(n, "a check", map[string]func(*yaml.Node){
		"tcp": func(n *yaml.Node) {
			v := n.Value
			if port, err := strconv.Atoi(v); err == nil && port > 0 && port < 65536 {
				v = net.JoinHostPort(host, v)
			}
			h, port, err := net.SplitHostPort(v)
			p, perr := strconv.Atoi(port)
			if on, _ := plaintext.Truth(unquoted(n)); on {
				c.TCP = own
			} else if n.Kind != yaml.ScalarNode || err != nil || perr != nil || p < 1 || p > 65535 || strings.ContainsAny(h, "/ ") {
				d.fail(n, "check.tcp: %s: true (the port of the service), a port or host:port is needed", quote(n.Value))
			} else {
				c.TCP = v
			}
		},
		"http": func(n *yaml.Node) {
			var v string
			d.text(&v, "check.http")(n)
			if strings.HasPrefix(v, "/") {
				scheme := "http://"
				if strings.HasPrefix(s.Type, "_https.") {
					scheme = "https://"
				}
				v = scheme + own + v
			}
			u, err := url.Parse(v)
			if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil {
				d.fail(n, "check.http: %s: a path such as /health, or a URL, is needed", quote(n.Value))
			}
			c.HTTP = v
		},
		"unit": func(n *yaml.Node) {
			d.text(&c.Unit, "check.unit")(n)
			if !strings.Contains(c.Unit, ".") || strings.ContainsAny(c.Unit, "/ ") || len(c.Unit) > 255 {
				d.fail(n, "check.unit: %s: the name of a systemd unit is needed, such as grafana.service", quote(c.Unit))
			}
		},
		"interval": d.duration(&c.Interval, "check.interval", time.Second, time.Hour),
		"timeout":  d.duration(&c.Timeout, "check.timeout", 100*time.Millisecond, 30*time.Second),
	})
	if n.Kind == yaml.MappingNode && cmp.Or(seen["tcp"], seen["http"], seen["unit"]) == nil {
		d.fail(n, "check: at least one of tcp, http and unit is needed")
	}
	if c.Timeout > c.Interval && len(d.errs) == 0 {
		d.fail(n, "check: the timeout of %v is longer than the interval of %v", c.Timeout, c.Interval)
	}
	return c
}
