package yamledit

import (
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// block formats a collection with one entry a line.
func block(node *yaml.Node, indent, step int) []string {
	margin := strings.Repeat(" ", indent)
	var lines []string
	if node.Kind == yaml.SequenceNode {
		for _, item := range node.Content {
			lines = append(lines, margin+"- "+inline(item, 0, false))
		}
		return lines
	}
	for i := 0; i < len(node.Content); i += 2 {
		key := margin + inline(node.Content[i], 0, false) + ":"
		value := node.Content[i+1]
		if value.Kind != yaml.MappingNode || !isBlock(value) {
			lines = append(lines, key+" "+inline(value, 0, false))
			continue
		}
		lines = append(lines, key)
		lines = append(lines, block(value, indent+step, step)...)
	}
	return lines
}

// inline formats a value on one line. Strings get the quotes of style, or those that they need.
func inline(node *yaml.Node, style yaml.Style, inFlow bool) string {
	switch {
	case node.Kind == yaml.MappingNode:
		return "{" + flowEntries(node, style) + "}"
	case node.Kind == yaml.SequenceNode:
		var items []string
		for _, item := range node.Content {
			items = append(items, inline(item, style, true))
		}
		return "[" + strings.Join(items, ", ") + "]"
	case node.ShortTag() != "!!str":
		return node.Value
	}
	return quote(node.Value, style, inFlow)
}

func flowEntries(node *yaml.Node, style yaml.Style) string {
	var entries []string
	for i := 0; i < len(node.Content); i += 2 {
		entries = append(entries, inline(node.Content[i], style, true)+": "+inline(node.Content[i+1], style, true))
	}
	return strings.Join(entries, ", ")
}

func quote(value string, style yaml.Style, inFlow bool) string {
	quoted := strconv.Quote(value) // YAML knows all of Go's escapes
	if style&yaml.DoubleQuotedStyle != 0 || quoted != `"`+value+`"` {
		return quoted
	}
	if style&yaml.SingleQuotedStyle != 0 {
		return "'" + strings.ReplaceAll(value, "'", "''") + "'"
	}
	if inFlow && (strings.ContainsAny(value, ",?[]{}") || strings.HasPrefix(value, ":")) {
		return quoted
	}
	// The encoder knows which words would be read as something else, also by YAML 1.1.
	encoded, err := yaml.Marshal(value)
	if err != nil || string(encoded) != value+"\n" {
		return quoted
	}
	return value
}
