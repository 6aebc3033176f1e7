package files

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/services/catalog/check"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/yamlread"
	"relevo.dev/relevo/avahi"
)

// Service is one service as a file describes it.
type Service struct {
	Name        string // %h stands for this host's name
	Type        string
	Subtypes    []string
	Description string
	Host        string     // host name for Addr; "" = made from the address
	OwnsHost    bool       // relevo announces Host. A file of Avahi only refers to a name that some device has
	Addr        netip.Addr // zero = this host's own
	Port        int
	TXT         []string
	Public      bool        // the community may see it
	Marked      bool        // domains: true
	Withheld    bool        // domains: false
	Check       *check.Spec // nil = none
}

// Error is one mistake in a file.
type Error = yamlread.Error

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
	d := decoder{File: name, Paths: allPaths}
	root, second := d.Parse(text)
	if second != nil {
		d.Fail(second, "", "a second document begins here and is not read: write several services as a list, each with `- name:`")
	}
	if root == nil {
		return nil, d.Errors
	}
	nodes := []*yaml.Node{root}
	if root.Kind == yaml.SequenceNode {
		nodes = root.Content
	}
	if len(nodes) == 1 && yamlread.IsNull(nodes[0]) {
		return nil, d.Errors
	}
	for i, n := range nodes {
		if i == maxServices {
			d.Fail(n, "", "only the first %d services of a file are read: move the others to another file", maxServices)
			break
		}
		before := len(d.Errors)
		s := d.service(n)
		if len(d.Errors) == before {
			out = append(out, s)
		}
	}
	return out, append(d.Errors, d.notes...)
}

// decoder reads the services of a file.
type decoder struct {
	yamlread.Decoder
	notes []*Error // what is left out of a service that is announced all the same
}

// allPaths lists every key of a service.
func allPaths() (paths []string) {
	var d decoder
	for _, f := range d.serviceFields(&Service{}) {
		paths = append(paths, f.Key)
	}
	for _, f := range d.checkFields(&check.Spec{}, Service{}) {
		paths = append(paths, "check."+f.Key)
	}
	return paths
}

func (d *decoder) service(n *yaml.Node) (s Service) {
	values := d.Section(n, "", d.serviceFields(&s))
	s.Withheld = values["domains"] != nil && !s.Marked
	if s.Check != nil {
		d.check(values["check"], s)
	}
	return s
}

func (d *decoder) serviceFields(s *Service) []yamlread.Field {
	return []yamlread.Field{
		{Key: "name", Required: true, Read: d.text(func(v string) error {
			s.Name = v
			if v == "" {
				return errors.New("is empty")
			}
			return nil
		})},
		{Key: "type", Required: true, Read: d.text(func(v string) (err error) {
			if v != "" {
				s.Type, err = serviceType(v)
			}
			return err
		})},
		{Key: "subtypes", Read: d.list("_printer", d.text(func(v string) error {
			sub, err := subtype(v)
			s.Subtypes = append(s.Subtypes, sub)
			return err
		}))},
		{Key: "port", Required: true, Read: lenient(d.Integer(&s.Port, 1, 65535))},
		{Key: "description", Read: d.text(store(&s.Description))},
		{Key: "txt", Read: d.txt(&s.TXT)},
		{Key: "host", Read: d.text(func(v string) error {
			s.Host, s.OwnsHost = avahi.WithoutLocal(v), v != ""
			if err := avahi.CheckHost(s.Host); s.OwnsHost && err != nil {
				return fmt.Errorf("%s is no name such as shop or shop.local: %w", yamlread.Quote(v), err)
			}
			return nil
		})},
		{Key: "address", Read: d.text(func(v string) error {
			a, err := netip.ParseAddr(v)
			if v != "" && (err != nil || a.IsUnspecified() || a.IsMulticast() || a.IsLoopback() || a.Zone() != "") {
				return fmt.Errorf("%s: the IP address of one host is needed", yamlread.Quote(v))
			}
			s.Addr = a.Unmap()
			return nil
		})},
		{Key: "cloudy", Read: lenient(d.Boolean(&s.Public))},
		{Key: "domains", Read: lenient(d.Boolean(&s.Marked))},
		{Key: "check", Read: func(*yaml.Node, string) { // its keys are read last, because they need the port
			s.Check = &check.Spec{Interval: 10 * time.Second, Timeout: 2 * time.Second}
		}},
	}
}

// check fills s.Check.
func (d *decoder) check(n *yaml.Node, s Service) {
	c, before := s.Check, len(d.Errors)
	values := d.Section(n, "check", d.checkFields(c, s))
	if n.Kind == yaml.MappingNode && cmp.Or(values["tcp"], values["http"], values["unit"]) == nil {
		d.Fail(n, "check", "at least one of tcp, http and unit is needed")
	}
	if c.Timeout > c.Interval && len(d.Errors) == before {
		d.Fail(n, "check", "the timeout of %v is longer than the interval of %v", c.Timeout, c.Interval)
	}
}

func (d *decoder) checkFields(c *check.Spec, s Service) []yamlread.Field {
	host := ""
	if s.Addr.IsValid() {
		host = s.Addr.String()
	}
	own := net.JoinHostPort(host, strconv.Itoa(s.Port))
	return []yamlread.Field{
		{Key: "tcp", Read: func(n *yaml.Node, path string) {
			v := n.Value
			if port, err := strconv.Atoi(v); err == nil && port > 0 && port < 65536 {
				v = net.JoinHostPort(host, v)
			}
			h, port, err := net.SplitHostPort(v)
			p, perr := strconv.Atoi(port)
			if on, _ := plaintext.Truth(unquoted(n)); on {
				c.TCP = own
			} else if n.Kind != yaml.ScalarNode || err != nil || perr != nil || p < 1 || p > 65535 || strings.ContainsAny(h, "/ ") {
				d.Fail(n, path, "%s: true (the port of the service), a port or host:port is needed", yamlread.Quote(n.Value))
			} else {
				c.TCP = v
			}
		}},
		{Key: "http", Read: d.text(func(v string) error {
			c.HTTP = v
			if strings.HasPrefix(v, "/") {
				scheme := "http://"
				if strings.HasPrefix(s.Type, "_https.") {
					scheme = "https://"
				}
				c.HTTP = scheme + own + v
			}
			u, err := url.Parse(c.HTTP)
			if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil {
				return fmt.Errorf("%s: a path such as /health, or a URL, is needed", yamlread.Quote(v))
			}
			return nil
		})},
		{Key: "unit", Read: d.text(func(v string) error {
			if !strings.Contains(v, ".") || strings.ContainsAny(v, "/ ") || len(v) > 255 {
				return fmt.Errorf("%s: the name of a systemd unit is needed, such as grafana.service", yamlread.Quote(v))
			}
			c.Unit = v
			return nil
		})},
		{Key: "interval", Read: lenient(d.Duration(&c.Interval, time.Second, time.Hour))},
		{Key: "timeout", Read: lenient(d.Duration(&c.Timeout, 100*time.Millisecond, 30*time.Second))},
	}
}
