package yamledit

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

const (
	byteOrderMark = "\ufeff"
	lineBreaks    = "\r\n\u0085\u2028\u2029" // all that the parser counts
	whitespace    = " \t" + lineBreaks
)

// document is a text with its tree. The parser reports only the line and column at which a node starts; the methods
// here find its offsets. If they err on an exotic form, [document.apply] refuses the result.
type document struct {
	text    string
	root    *yaml.Node
	lines   []int // the offset at which each starts
	newline string
}

func parse(text []byte) (*document, error) {
	d := &document{text: string(text), newline: "\n"}
	at := len(d.text) - len(strings.TrimPrefix(d.text, byteOrderMark))
	for at < len(d.text) {
		d.lines = append(d.lines, at)
		next := d.nextLine(at)
		if !utf8.ValidString(d.text[at:next]) {
			return nil, fmt.Errorf("line %d: the encoding is not UTF-8: save the file as UTF-8", len(d.lines))
		}
		at = next
	}
	if i := strings.IndexAny(d.text, "\r\n"); i >= 0 {
		d.newline = d.text[i:d.nextLine(i)]
	}
	var file yaml.Node
	if err := yaml.Unmarshal(text, &file); err != nil {
		return nil, err
	}
	d.root = &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null", Line: len(d.lines) + 1} // of a text with only comments
	if len(file.Content) > 0 {
		d.root = file.Content[0]
	}
	return d, nil
}

// lineOf returns the number of the line with an offset, from 1.
func (d *document) lineOf(at int) int {
	line := 1
	for line < len(d.lines) && d.lines[line] <= at {
		line++
	}
	return line
}

// lineEnd returns the offset of the next line break.
func (d *document) lineEnd(at int) int {
	return d.until(at, lineBreaks)
}

// nextLine returns the offset after the next line break.
func (d *document) nextLine(at int) int {
	at = d.lineEnd(at)
	if d.has(at, "\r\n") {
		return at + 2
	}
	return d.nextRune(at)
}

func (d *document) nextRune(at int) int {
	_, size := utf8.DecodeRuneInString(d.text[at:])
	return at + size
}

func (d *document) has(at int, prefix string) bool {
	return strings.HasPrefix(d.text[at:], prefix)
}

// until returns the offset of the next of these characters, or the end of the text.
func (d *document) until(at int, chars string) int {
	i := strings.IndexAny(d.text[at:], chars)
	if i < 0 {
		return len(d.text)
	}
	return at + i
}

// skip returns the offset after a run of these characters.
func (d *document) skip(at int, chars string) int {
	return len(d.text) - len(strings.TrimLeft(d.text[at:], chars))
}

// nextToken skips whitespace, comments and the given punctuation.
func (d *document) nextToken(at int, punctuation string) int {
	for {
		at = d.skip(at, whitespace+punctuation)
		if !d.has(at, "#") {
			return at
		}
		at = d.lineEnd(at)
	}
}

// start returns the offset of a node, with its anchor and tag.
func (d *document) start(node *yaml.Node) int {
	if node.Line > len(d.lines) {
		return len(d.text)
	}
	at := d.lines[node.Line-1]
	for range node.Column - 1 {
		at = d.nextRune(at)
	}
	return at
}

// contentStart returns the offset of a node, after its anchor and tag.
func (d *document) contentStart(node *yaml.Node) int {
	at := d.start(node)
	if node.Anchor != "" {
		at = d.until(at, whitespace+",]}")
	}
	if node.Style&yaml.TaggedStyle != 0 {
		at = d.until(d.nextToken(at, ""), whitespace)
	}
	if isOmitted(node) {
		return at
	}
	return d.nextToken(at, "")
}

// isOmitted reports whether a value has no text, as in `key:`.
func isOmitted(node *yaml.Node) bool {
	return node.Kind == yaml.ScalarNode && node.Value == "" && node.Style&^yaml.TaggedStyle == 0
}

// end returns the offset after the last character of a node.
func (d *document) end(node *yaml.Node) int {
	at := d.contentStart(node)
	switch {
	case node.Kind == yaml.AliasNode:
		return d.match(at, "*"+node.Value)
	case node.Kind != yaml.ScalarNode:
		return d.collectionEnd(node, at)
	case node.Style&yaml.DoubleQuotedStyle != 0:
		return d.quoteEnd(at, `"`, `\`)
	case node.Style&yaml.SingleQuotedStyle != 0:
		return d.quoteEnd(at, `'`, `''`)
	case node.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0:
		return d.lineEnd(d.match(d.lineEnd(at), node.Value))
	}
	return d.match(at, node.Value)
}

func (d *document) collectionEnd(node *yaml.Node, start int) int {
	at := d.nextRune(start)
	if len(node.Content) > 0 {
		at = d.end(node.Content[len(node.Content)-1])
	}
	// The mapping in `[a: b]` has no brackets of its own.
	if isFlow(node) && (d.has(start, "{") || d.has(start, "[")) {
		return d.nextRune(d.nextToken(at, ",:"))
	}
	return at
}

// quoteEnd returns the offset after a quoted scalar. escape starts a pair of characters that does not end it.
func (d *document) quoteEnd(start int, quote, escape string) int {
	for at := start + 1; at < len(d.text); at++ {
		switch {
		case d.has(at, escape):
			at++
		case d.has(at, quote):
			return at + 1
		}
	}
	return len(d.text)
}

// match returns the offset after a scalar without escapes. Its text differs from its value only in whitespace.
func (d *document) match(at int, value string) int {
	for _, r := range value {
		if !strings.ContainsRune(whitespace, r) {
			at = d.nextRune(d.skip(at, whitespace))
		}
	}
	return at
}

// afterColon returns the offset after the colon of a key.
func (d *document) afterColon(key *yaml.Node) int {
	return d.nextRune(d.nextToken(d.end(key), ""))
}

// indentStep returns by how many spaces the document indents a section.
func (d *document) indentStep() int {
	entries := d.root.Content
	for i := 1; i < len(entries); i += 2 {
		if entries[i].Kind == yaml.MappingNode && isBlock(entries[i]) {
			return max(1, entries[i].Content[0].Column-entries[i-1].Column)
		}
	}
	return 2
}
