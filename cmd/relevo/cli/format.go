package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf16"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Format names the form in which a command prints its answer. It is a flag value.
type Format string

const (
	FormatTable Format = "table"
	FormatJSON  Format = "json"
	FormatYAML  Format = "yaml"
)

var formats = []string{string(FormatTable), string(FormatJSON), string(FormatYAML)}

func (f *Format) String() string { return string(*f) }

// Type returns the name of the value in help texts.
func (f *Format) Type() string { return "format" }

// Set accepts the known formats.
func (f *Format) Set(s string) error {
	if !slices.Contains(formats, s) {
		return errors.New("use table, json or yaml")
	}
	*f = Format(s)
	return nil
}

// render returns v as JSON or YAML, or for [FormatTable] the text that show writes.
func (a *App) render(f Format, v any, show func(p *Printer)) (string, error) {
	if f != FormatTable {
		return encode(f, v)
	}
	p := a.NewPrinter()
	show(p)
	return p.String(), nil
}

// Print writes v to the standard output as JSON or YAML or, for [FormatTable], writes the text that show produces.
func (a *App) Print(f Format, v any, show func(p *Printer)) error {
	text, err := a.render(f, v, show)
	if err == nil {
		_, err = fmt.Fprint(a.Stdout, text)
	}
	return err
}

// encode returns v as JSON or YAML. The output may go to a terminal, so unprintable characters
// are escaped; the value stays the same.
func encode(format Format, v any) (string, error) {
	data, err := json.Marshal(v)
	if err == nil {
		data, err = addKeyAliases(data)
	}
	if err != nil {
		return "", err
	}
	if format == FormatJSON {
		return escapeUnprintable(format, string(data)) + "\n", nil
	}
	// JSON is valid YAML, so the YAML output is the JSON in another style. Both have the same
	// keys in the same order, without a second set of struct tags.
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(escapeUnprintable(format, string(data))), &document); err != nil {
		return "", err
	}
	useBlockStyle(&document)
	var out strings.Builder
	enc := yaml.NewEncoder(&out)
	enc.SetIndent(2)
	if err := enc.Encode(&document); err != nil {
		return "", err
	}
	if err := enc.Close(); err != nil {
		return "", err
	}
	return escapeUnprintable(format, out.String()), nil
}

// escapeUnprintable replaces unprintable characters with the escape sequences that strings have in JSON, and
// double-quoted strings in YAML: \u009b.
func escapeUnprintable(format Format, text string) string {
	needsEscape := func(r rune) bool { return r != '\n' && sanitize.Unprintable(r) }
	if !strings.ContainsFunc(text, needsEscape) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		switch hi, lo := utf16.EncodeRune(r); {
		case !needsEscape(r):
			b.WriteRune(r)
		case r <= 0xffff:
			fmt.Fprintf(&b, "\\u%04x", r)
		case format == FormatYAML:
			fmt.Fprintf(&b, "\\U%08x", r)
		default:
			fmt.Fprintf(&b, "\\u%04x\\u%04x", hi, lo)
		}
	}
	return b.String()
}

// useBlockStyle removes the quotes and braces that came from JSON, where YAML can do without.
func useBlockStyle(n *yaml.Node) {
	if len(n.Content) > 0 || n.Kind == yaml.ScalarNode {
		n.Style = 0
	}
	if n.Kind == yaml.ScalarNode && strings.ContainsFunc(n.Value, sanitize.Unprintable) {
		n.Style = yaml.DoubleQuotedStyle
	}
	for _, c := range n.Content {
		useBlockStyle(c)
	}
}
