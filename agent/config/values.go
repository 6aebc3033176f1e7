package config

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/yamlread"
)

// parsed reads a text, which parse checks and normalises. want describes it.
func parsed[T any](p *T, want string, parse func(string) (T, error)) binding {
	return binding{*p, func(d *decoder, n *yaml.Node, path string) {
		s, ok := d.Text(n, path, want)
		if !ok {
			return
		}
		v, err := parse(s)
		if err != nil {
			d.Fail(n, path, "%v", err)
			return
		}
		*p = v
	}}
}

// orEmpty also accepts "".
func orEmpty(p *string, b binding) binding {
	return binding{*p, func(d *decoder, n *yaml.Node, path string) {
		if n.Kind == yaml.ScalarNode && n.Tag == "!!str" && n.Value == "" {
			*p = ""
			return
		}
		b.set(d, n, path)
	}}
}

// orZero also accepts 0s.
func orZero(p *time.Duration, b binding) binding {
	return binding{*p, func(d *decoder, n *yaml.Node, path string) {
		if v, err := plaintext.Duration(n.Value); n.Kind == yaml.ScalarNode && n.Tag == "!!str" && err == nil && v == 0 {
			*p = 0
			return
		}
		b.set(d, n, path)
	}}
}

// checkName checks names of clusters and nodes. They become DNS labels and parts of
// certificates.
func checkName(s string) error {
	if s == "" || len(s) > 63 {
		return fmt.Errorf("%s: 1 to 63 characters are allowed", yamlread.Quote(s))
	}
	for i, c := range s {
		switch {
		case c >= 'a' && c <= 'z' || c >= '0' && c <= '9':
		case c == '-' && i > 0 && i < len(s)-1:
		default:
			return fmt.Errorf("%s: only a-z, 0-9 and - (not at the ends) are allowed", yamlread.Quote(s))
		}
	}
	return nil
}

func name(p *string) binding {
	return parsed(p, "a name", func(s string) (string, error) {
		s = strings.ToLower(s) // as DNS does
		return s, checkName(s)
	})
}

func boolean(p *bool) binding {
	return binding{*p, func(d *decoder, n *yaml.Node, path string) { d.Boolean(p)(n, path) }}
}

func integer(p *int, low, high int) binding {
	return binding{*p, func(d *decoder, n *yaml.Node, path string) { d.Integer(p, low, high)(n, path) }}
}

// integerOr also accepts a word, which stands for a value outside of the range.
func integerOr(word string, value int, p *int, low, high int) binding {
	var now any = *p
	if *p == value {
		now = word
	}
	return binding{now, func(d *decoder, n *yaml.Node, path string) {
		if strings.EqualFold(strings.TrimSpace(n.Value), word) {
			*p = value
			return
		}
		d.Integer(p, low, high)(n, path)
	}}
}

func duration(p *time.Duration, low, high time.Duration) binding {
	return binding{*p, func(d *decoder, n *yaml.Node, path string) { d.Duration(p, low, high)(n, path) }}
}

// oneOf accepts one of some words, in small or capital letters.
func oneOf[T ~string](p *T, allowed ...T) binding {
	words := make([]string, len(allowed))
	for i, a := range allowed {
		words[i] = string(a)
	}
	list := strings.Join(words, ", ")
	return parsed(p, "one of "+list, func(s string) (T, error) {
		i := slices.IndexFunc(words, func(w string) bool { return strings.EqualFold(w, strings.TrimSpace(s)) })
		if i < 0 {
			return "", fmt.Errorf("%s is not known: allowed is %s", yamlread.Quote(s), list)
		}
		return allowed[i], nil
	})
}

func level(p *slog.Level) binding {
	levels := map[string]slog.Level{"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "error": slog.LevelError}
	return binding{strings.ToLower(p.String()), func(d *decoder, n *yaml.Node, path string) {
		var s string
		oneOf(&s, "debug", "info", "warn", "error").set(d, n, path)
		if l, ok := levels[s]; ok {
			*p = l
		}
	}}
}

// checkPath accepts absolute paths in their shortest form only, so that paths can be compared.
func checkPath(s string) error {
	switch {
	case s == "":
		return fmt.Errorf("is empty: an absolute path is needed")
	case !filepath.IsAbs(s) && strings.Contains(s, ":"): // not quoted: a URL may have a password
		return fmt.Errorf("is not absolute: URLs and remote locations are not supported; write a path on this host, beginning with /")
	case !filepath.IsAbs(s):
		return fmt.Errorf("%s is not absolute: it must begin with /", yamlread.Quote(s))
	case len(s) > 1024:
		return fmt.Errorf("%s is too long: at most 1024 bytes are allowed", yamlread.Quote(s))
	case filepath.Clean(s) != s:
		return fmt.Errorf("%s is not in its shortest form: write %s", yamlread.Quote(s), filepath.Clean(s))
	case s == "/":
		return fmt.Errorf("%q is the whole file system: name a file or directory in it", s)
	}
	return nil
}

func validPath(s string) (string, error) { return s, checkPath(s) }

func absPath(p *string) binding { return parsed(p, "an absolute path", validPath) }

// maxSocket limits the path of the socket. The kernel allows 107 bytes, and the agent appends a
// few while it creates the socket.
const maxSocket = 100

func socketPath(p *string) binding {
	return parsed(p, "an absolute path", func(s string) (string, error) {
		err := checkPath(s)
		if err == nil && len(s) > maxSocket {
			err = fmt.Errorf("%s is too long for a unix socket: at most %d bytes are allowed", yamlread.Quote(s), maxSocket)
		}
		return s, err
	})
}

// list reads a list of different texts. item checks and normalises each.
func list(p *[]string, most int, item func(string) (string, error)) binding {
	return binding{*p, func(d *decoder, n *yaml.Node, path string) {
		if n.Tag == "!!str" && n.Value != "" && !strings.ContainsAny(n.Value, ", ") { // one entry needs no brackets
			n = &yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{n}}
		}
		if n.Kind != yaml.SequenceNode {
			d.Fail(n, path, "is %s: a list is needed, such as [a, b]", yamlread.Describe(n))
			return
		}
		if len(n.Content) > most {
			d.Fail(n, path, "has %d entries: at most %d are allowed", len(n.Content), most)
			return
		}
		out := []string{}
		for i, c := range n.Content {
			at := fmt.Sprintf("%s[%d]", path, i)
			if !d.Plain(c, at) || !d.straightQuotes(c, at) {
				continue
			}
			s, ok := d.Text(c, at, "a text")
			if !ok {
				continue
			}
			s, err := item(s)
			if err != nil {
				d.Fail(c, at, "%v", err)
				continue
			}
			if slices.Contains(out, s) {
				d.Fail(c, at, "%s is in the list twice: remove one", yamlread.Quote(s))
				continue
			}
			out = append(out, s)
			d.nodes[path+"="+s] = c
		}
		*p = out
	}}
}

// command reads a program with its arguments. No shell is involved.
func command(p *[]string) binding {
	return binding{*p, func(d *decoder, n *yaml.Node, path string) {
		if n.Kind != yaml.SequenceNode || len(n.Content) > 32 {
			d.Fail(n, path, "is %s: a list of a program and at most 31 arguments is needed, such as [/usr/local/sbin/switch-off, --confirm]", yamlread.Describe(n))
			return
		}
		var out []string
		for i, c := range n.Content {
			at := fmt.Sprintf("%s[%d]", path, i)
			if !d.Plain(c, at) || !d.straightQuotes(c, at) {
				continue
			}
			s, ok := d.Text(c, at, "a text (in quotes)")
			if !ok {
				continue
			}
			if i == 0 {
				if err := checkPath(s); err != nil {
					d.Fail(c, at, "%v", err)
				}
			}
			if len(s) > 1024 {
				d.Fail(c, at, "is too long: at most 1024 bytes are allowed")
			}
			out = append(out, s)
		}
		*p = out
	}}
}

// unit accepts names of systemd services. Other units have no processes of their own, which the
// fence could hold back or kill.
func unit(s string) (string, error) {
	if s != "" && !strings.Contains(s, ".") { // as systemctl does
		s += ".service"
	}
	base, ok := strings.CutSuffix(s, ".service")
	if !ok {
		return "", fmt.Errorf("%s: the name of a systemd service is needed, ending in .service; other unit types are not supported", yamlread.Quote(s))
	}
	if len(s) > 255 || base == "" || strings.HasPrefix(base, "@") || strings.HasPrefix(base, "-") {
		return "", fmt.Errorf("%s is not a name for a systemd service", yamlread.Quote(s))
	}
	for _, c := range base {
		ok := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.ContainsRune(`:-_.\@`, c)
		if !ok {
			return "", fmt.Errorf("%s is not a name for a systemd service: %q is not allowed in it", yamlread.Quote(s), c)
		}
	}
	if strings.HasSuffix(base, "@") {
		return "", fmt.Errorf("%s is a template: name an instance of it, such as %sa.service", yamlread.Quote(s), base)
	}
	if s == "relevo.service" {
		return "", fmt.Errorf("%q is the agent itself: it cannot be part of the control plane", s)
	}
	return s, nil
}
