package config

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/util/plaintext"
)

// text returns the value of a text, or records that it is not one.
func (d *decoder) text(n *yaml.Node, path, want string) (string, bool) {
	if n.Kind != yaml.ScalarNode {
		d.fail(n, path, "is %s: %s is needed", describe(n), want)
		return "", false
	}
	if n.Tag != "!!str" && n.Tag != "!!timestamp" {
		d.fail(n, path, "is %s: %s is needed (as text: %q)", describe(n), want, n.Value)
		return "", false
	}
	if i := strings.IndexFunc(n.Value, func(r rune) bool { return r < ' ' || r == 0x7f || r == '\uFFFD' }); i >= 0 {
		d.fail(n, path, "%s contains a control character", quote(n.Value))
		return "", false
	}
	return n.Value, true
}

// orEmpty also accepts "".
func orEmpty(p *string, set setter) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		if n.Kind == yaml.ScalarNode && n.Tag == "!!str" && n.Value == "" {
			*p = ""
			return
		}
		set(d, n, path)
	}
}

// orZero also accepts 0s.
func orZero(p *time.Duration, set setter) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		if v, err := plaintext.Duration(n.Value); n.Kind == yaml.ScalarNode && n.Tag == "!!str" && err == nil && v == 0 {
			*p = 0
			return
		}
		set(d, n, path)
	}
}

// checkName checks names of clusters and nodes. They become DNS labels and parts of
// certificates.
func checkName(s string) error {
	if s == "" || len(s) > 63 {
		return fmt.Errorf("%s: 1 to 63 characters are allowed", quote(s))
	}
	for i, c := range s {
		switch {
		case c >= 'a' && c <= 'z' || c >= '0' && c <= '9':
		case c == '-' && i > 0 && i < len(s)-1:
		default:
			return fmt.Errorf("%s: only a-z, 0-9 and - (not at the ends) are allowed", quote(s))
		}
	}
	return nil
}

func name(p *string) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		s, ok := d.text(n, path, "a name")
		if !ok {
			return
		}
		if err := checkName(s); err != nil {
			d.fail(n, path, "%v", err)
			return
		}
		*p = s
	}
}

func boolean(p *bool) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		v, ok := plaintext.Truth(n.Value)
		if n.Kind != yaml.ScalarNode || !ok {
			d.fail(n, path, "is %s: true or false is needed", describe(n))
			return
		}
		*p = v
	}
}

// integer accepts a number also in quotes.
func integer(p *int, low, high int) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		v, err := strconv.ParseInt(strings.TrimSpace(n.Value), 10, 64)
		if n.Kind != yaml.ScalarNode || n.Tag != "!!int" && (n.Tag != "!!str" || err != nil) {
			d.fail(n, path, "is %s: a whole number from %d to %d is needed", describe(n), low, high)
			return
		}
		if err != nil { // YAML also has 0x1f and 8_000
			v, err = strconv.ParseInt(n.Value, 0, 64)
		}
		if err != nil || v < int64(low) || v > int64(high) {
			d.fail(n, path, "%s is out of range: %d to %d are allowed", n.Value, low, high)
			return
		}
		*p = int(v)
	}
}

func duration(p *time.Duration, low, high time.Duration) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		allowed := fmt.Sprintf("%s to %s are allowed", Short(low), Short(high))
		if n.Kind == yaml.ScalarNode && (n.Tag == "!!int" || n.Tag == "!!float") {
			d.fail(n, path, "%q has no unit: write %ss, for instance; %s", n.Value, n.Value, allowed)
			return
		}
		s, ok := d.text(n, path, "a duration such as "+Short(low))
		if !ok {
			return
		}
		v, err := plaintext.Duration(s)
		switch {
		case err != nil:
			d.fail(n, path, "%s is not a duration: %v; %s", quote(s), err, allowed)
		case v < low:
			d.fail(n, path, "%s is too short: %s", quote(s), allowed)
		case v > high:
			d.fail(n, path, "%s is too long: %s", quote(s), allowed)
		default:
			*p = v
		}
	}
}

// oneOf accepts one of some words, in small or capital letters.
func oneOf[T ~string](p *T, allowed ...T) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		words := make([]string, len(allowed))
		for i, a := range allowed {
			words[i] = string(a)
		}
		list := strings.Join(words, ", ")
		s, ok := d.text(n, path, "one of "+list)
		if !ok {
			return
		}
		i := slices.IndexFunc(words, func(w string) bool { return strings.EqualFold(w, strings.TrimSpace(s)) })
		if i < 0 {
			d.fail(n, path, "%s is not known: allowed is %s", quote(s), list)
			return
		}
		*p = allowed[i]
	}
}

func level(p *slog.Level) setter {
	levels := map[string]slog.Level{"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "error": slog.LevelError}
	return func(d *decoder, n *yaml.Node, path string) {
		var s string
		oneOf(&s, "debug", "info", "warn", "error")(d, n, path)
		if l, ok := levels[s]; ok {
			*p = l
		}
	}
}

// checkPath accepts absolute paths in their shortest form only, so that paths can be compared.
func checkPath(s string) error {
	switch {
	case s == "":
		return fmt.Errorf("is empty: an absolute path is needed")
	case !filepath.IsAbs(s) && strings.Contains(s, ":"): // not quoted: a URL may have a password
		return fmt.Errorf("is not absolute: URLs and remote locations are not supported; write a path on this host, beginning with /")
	case !filepath.IsAbs(s):
		return fmt.Errorf("%s is not absolute: it must begin with /", quote(s))
	case len(s) > 1024:
		return fmt.Errorf("%s is too long: at most 1024 bytes are allowed", quote(s))
	case filepath.Clean(s) != s:
		return fmt.Errorf("%s is not in its shortest form: write %s", quote(s), filepath.Clean(s))
	case s == "/":
		return fmt.Errorf("%q is the whole file system: name a file or directory in it", s)
	}
	return nil
}

func absPath(p *string) setter { return pathOf(p, checkPath) }

func pathOf(p *string, check func(string) error) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		s, ok := d.text(n, path, "an absolute path")
		if !ok {
			return
		}
		if err := check(s); err != nil {
			d.fail(n, path, "%v", err)
			return
		}
		*p = s
	}
}

// maxSocket limits the path of the socket. The kernel allows 107 bytes, and the agent appends a
// few while it creates the socket.
const maxSocket = 100

func socketPath(p *string) setter {
	return pathOf(p, func(s string) error {
		if err := checkPath(s); err != nil {
			return err
		}
		if len(s) > maxSocket {
			return fmt.Errorf("%s is too long for a unix socket: at most %d bytes are allowed", quote(s), maxSocket)
		}
		return nil
	})
}

// list reads a list of different texts. item checks and normalises each.
func list(p *[]string, most int, item func(string) (string, error)) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		if n.Kind != yaml.SequenceNode {
			d.fail(n, path, "is %s: a list is needed, such as [a, b]", describe(n))
			return
		}
		if len(n.Content) > most {
			d.fail(n, path, "has %d entries: at most %d are allowed", len(n.Content), most)
			return
		}
		out := []string{}
		for i, c := range n.Content {
			at := fmt.Sprintf("%s[%d]", path, i)
			if !d.plain(c, at) {
				continue
			}
			s, ok := d.text(c, at, "a text")
			if !ok {
				continue
			}
			s, err := item(s)
			if err != nil {
				d.fail(c, at, "%v", err)
				continue
			}
			if slices.Contains(out, s) {
				d.fail(c, at, "%s is in the list twice: remove one", quote(s))
				continue
			}
			out = append(out, s)
			d.nodes[path+"="+s] = c
		}
		*p = out
	}
}

// command reads a program with its arguments. No shell is involved.
func command(p *[]string) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		if n.Kind != yaml.SequenceNode || len(n.Content) > 32 {
			d.fail(n, path, "is %s: a list of a program and at most 31 arguments is needed, such as [/usr/local/sbin/switch-off, --confirm]", describe(n))
			return
		}
		var out []string
		for i, c := range n.Content {
			at := fmt.Sprintf("%s[%d]", path, i)
			if !d.plain(c, at) {
				continue
			}
			s, ok := d.text(c, at, "a text (in quotes)")
			if !ok {
				continue
			}
			if i == 0 {
				if err := checkPath(s); err != nil {
					d.fail(c, at, "%v", err)
				}
			}
			if len(s) > 1024 {
				d.fail(c, at, "is too long: at most 1024 bytes are allowed")
			}
			out = append(out, s)
		}
		*p = out
	}
}

func identityPath(s string) (string, error) { return s, checkPath(s) }

// unit accepts names of systemd services. Other units have no processes of their own, which the
// fence could hold back or kill.
func unit(s string) (string, error) {
	if s != "" && !strings.Contains(s, ".") { // as systemctl does
		s += ".service"
	}
	base, ok := strings.CutSuffix(s, ".service")
	if !ok {
		return "", fmt.Errorf("%s: the name of a systemd service is needed, ending in .service; other unit types are not supported", quote(s))
	}
	if len(s) > 255 || base == "" || strings.HasPrefix(base, "@") || strings.HasPrefix(base, "-") {
		return "", fmt.Errorf("%s is not a name for a systemd service", quote(s))
	}
	for _, c := range base {
		ok := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.ContainsRune(`:-_.\@`, c)
		if !ok {
			return "", fmt.Errorf("%s is not a name for a systemd service: %q is not allowed in it", quote(s), c)
		}
	}
	if strings.HasSuffix(base, "@") {
		return "", fmt.Errorf("%s is a template: name an instance of it, such as %sa.service", quote(s), base)
	}
	if s == "relevo.service" {
		return "", fmt.Errorf("%q is the agent itself: it cannot be part of the control plane", s)
	}
	return s, nil
}
