package yamlread

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/sanitize"
)

// IsNull reports whether a value is empty, ~ or null.
func IsNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// Describe names the type of a node for messages.
func Describe(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a section"
	case yaml.SequenceNode:
		return "a list"
	case yaml.AliasNode:
		return "an alias"
	case yaml.ScalarNode:
		switch n.Tag {
		case "!!null":
			return "empty"
		case "!!bool":
			return "the truth value " + Quote(n.Value)
		case "!!int", "!!float":
			return "the number " + Quote(n.Value)
		}
		return "the text " + Quote(n.Value)
	}
	return "nothing"
}

// Quote makes a value safe and short enough to be shown.
func Quote(s string) string {
	const most = 60
	if len(s) > most {
		return fmt.Sprintf("%q…", sanitize.Cut(s, most))
	}
	return fmt.Sprintf("%q", s)
}

// Text returns the value of a text, or records that it is not one.
func (d *Decoder) Text(n *yaml.Node, path, want string) (string, bool) {
	if n.Kind != yaml.ScalarNode {
		d.Fail(n, path, "is %s: %s is needed", Describe(n), want)
		return "", false
	}
	if n.Tag != "!!str" && n.Tag != "!!timestamp" {
		d.Fail(n, path, "is %s: %s is needed (as text: %q)", Describe(n), want, n.Value)
		return "", false
	}
	if i := strings.IndexFunc(n.Value, func(r rune) bool { return r < ' ' || r == 0x7f || r == '\uFFFD' }); i >= 0 {
		d.Fail(n, path, "%s contains a control character", Quote(n.Value))
		return "", false
	}
	return n.Value, true
}

// Boolean also accepts the truth values of YAML 1.1, and those in quotes.
func (d *Decoder) Boolean(p *bool) Reader {
	return func(n *yaml.Node, path string) {
		v, ok := plaintext.Truth(n.Value)
		if n.Kind != yaml.ScalarNode || !ok {
			d.Fail(n, path, "is %s: true or false is needed", Describe(n))
			return
		}
		*p = v
	}
}

// Integer accepts a number from low to high, also in quotes.
func (d *Decoder) Integer(p *int, low, high int) Reader {
	return func(n *yaml.Node, path string) {
		v, err := strconv.ParseInt(strings.TrimSpace(n.Value), 10, 64)
		if n.Kind != yaml.ScalarNode || n.Tag != "!!int" && (n.Tag != "!!str" || err != nil) {
			d.Fail(n, path, "is %s: a whole number from %d to %d is needed", Describe(n), low, high)
			return
		}
		if err != nil { // YAML also has 0x1f and 8_000
			v, err = strconv.ParseInt(n.Value, 0, 64)
		}
		if err != nil || v < int64(low) || v > int64(high) {
			d.Fail(n, path, "%s is out of range: %d to %d are allowed", n.Value, low, high)
			return
		}
		*p = int(v)
	}
}

// Duration accepts a [plaintext.Duration] from low to high.
func (d *Decoder) Duration(p *time.Duration, low, high time.Duration) Reader {
	return func(n *yaml.Node, path string) {
		allowed := fmt.Sprintf("%s to %s are allowed", plaintext.FormatDuration(low), plaintext.FormatDuration(high))
		number, notNumber := strconv.ParseInt(n.Value, 10, 64) // also in quotes
		if n.Kind == yaml.ScalarNode && (n.Tag == "!!int" || n.Tag == "!!float" || notNumber == nil && number > 0) {
			d.Fail(n, path, "%q has no unit: write %ss, for instance; %s", n.Value, n.Value, allowed)
			return
		}
		s, ok := d.Text(n, path, "a duration such as "+plaintext.FormatDuration(low))
		if !ok {
			return
		}
		v, err := plaintext.Duration(s)
		switch {
		case err != nil:
			d.Fail(n, path, "%s is not a duration: %v; %s", Quote(s), err, allowed)
		case v < low:
			d.Fail(n, path, "%s is too short: %s", Quote(s), allowed)
		case v > high:
			d.Fail(n, path, "%s is too long: %s", Quote(s), allowed)
		default:
			*p = v
		}
	}
}
