package yamledit

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// splice replaces the bytes between two offsets. Each method that returns one also makes the same change in the tree,
// with which [document.apply] compares the result.
type splice struct {
	from, to int
	text     string
}

// apply makes the splices, which are in the order of the text, and verifies the result.
func (d *document) apply(action string, splices ...splice) ([]byte, error) {
	const advice = "write the entry as `key: value` on a line of its own"
	line := d.lineOf(splices[0].from)
	var text []byte
	done := 0
	for _, s := range splices {
		if s.from < done || s.to < s.from {
			return nil, refusal(line, action, advice)
		}
		text = append(text, d.text[done:s.from]...)
		text = append(text, s.text...)
		done = s.to
	}
	text = append(text, d.text[done:]...)
	result, err := parse(text)
	if err != nil {
		return nil, refusal(line, action, "the result would be invalid ("+err.Error()+"): "+advice)
	}
	if !equal(result.root, d.root) {
		return nil, refusal(line, action, "the result would have other values than intended: "+advice)
	}
	return text, nil
}

// replace puts value in the place of a node.
func (d *document) replace(at *cursor, value *yaml.Node) splice {
	s := d.replacement(at, value)
	*at.node = *value
	return s
}

func (d *document) replacement(at *cursor, value *yaml.Node) splice {
	old := at.node
	key := at.key()
	from, to := d.contentStart(old), d.end(old)
	switch {
	case isOmitted(old) && at.parent == nil:
		return d.linesAt(from, block(value, 0, d.indentStep()))
	case isOmitted(old) && key != nil && !at.inFlow() && value.Kind == yaml.MappingNode && isBlock(value):
		step := d.indentStep()
		return d.linesAt(d.nextLine(to), block(value, key.Column-1+step, step))
	case isOmitted(old):
		return splice{from, to, " " + inline(value, 0, at.inFlow())}
	case isBlock(old) && isBlock(value) && old.Kind == value.Kind:
		indent := from - d.lines[d.lineOf(from)-1]
		lines := block(value, indent, d.indentStep())
		return splice{from, to, strings.Join(lines, d.newline)[indent:]}
	case isBlock(old) && key != nil:
		from = d.afterColon(key)
		comments := d.text[from:d.nextToken(from, "")]
		return splice{from, d.lineEnd(to), " " + inline(value, 0, false) + strings.TrimRight(comments, whitespace)}
	}
	return splice{from, to, inline(value, old.Style, at.inFlow())}
}

// insert adds the only entry of the mapping added to the mapping at the cursor.
func (d *document) insert(at *cursor, added *yaml.Node) splice {
	node := at.node
	i := insertionIndex(at, added.Content[0].Value)
	var s splice
	switch {
	case len(node.Content) == 0:
		from := d.nextRune(d.contentStart(node))
		s = splice{from, from, flowEntries(added, 0)}
	case isFlow(node):
		from := d.end(node.Content[i-1])
		s = splice{from, from, ", " + flowEntries(added, node.Content[0].Style)} // quoted like the first key, so JSON stays JSON
	default:
		indent := node.Content[0].Column - 1
		var from int
		if i == 0 {
			from = d.nextLine(d.end(at.key()))
		} else {
			from = d.skipInnerComments(d.nextLine(d.end(node.Content[i-1])), indent)
		}
		s = d.linesAt(from, block(added, indent, d.indentStep()))
	}
	node.Content = slices.Insert(node.Content, i, added.Content...)
	return s
}

// insertionIndex keeps sorted keys sorted, as Kubernetes' tools write them. Otherwise a new key is the last.
func insertionIndex(at *cursor, key string) int {
	entries := at.node.Content
	var keys []string
	for i := 0; i < len(entries); i += 2 {
		keys = append(keys, entries[i].Value)
	}
	i, _ := slices.BinarySearch(keys, key)
	if isFlow(at.node) || !slices.IsSorted(keys) || i == 0 && at.key() == nil {
		return len(entries)
	}
	return 2 * i
}

// appendEntry adds a top-level entry as it is written, after an empty line at the end of the document.
func (d *document) appendEntry(key, value *yaml.Node, written string) splice {
	at := d.nextToken(d.end(d.root), "") // the end of the text, or a document marker
	var lines []string
	if !strings.HasSuffix(d.text[:at], d.newline+d.newline) {
		lines = append(lines, "")
	}
	indent := strings.Repeat(" ", d.root.Content[0].Column-1)
	for line := range strings.SplitSeq(strings.Trim(written, "\n"), "\n") {
		lines = append(lines, indent+line)
	}
	d.root.Content = append(d.root.Content, key, value)
	return d.linesAt(at, lines)
}

// linesAt inserts whole lines at the start of a line, or at the end of the text.
func (d *document) linesAt(at int, lines []string) splice {
	text := strings.Join(lines, d.newline) + d.newline
	before := strings.TrimPrefix(d.text[:at], byteOrderMark)
	if before != "" && strings.TrimRight(before, lineBreaks) == before {
		text = d.newline + text
	}
	return splice{at, at, text}
}

// remove deletes the entry whose value is at the cursor.
func (d *document) remove(at *cursor) splice {
	section := at.parent.node
	if len(section.Content) == 2 {
		return d.replace(at.parent, &yaml.Node{Kind: yaml.MappingNode})
	}
	from, to := d.start(at.key()), d.end(at.node)
	lineStart := d.lines[d.lineOf(from)-1]
	isLast := at.index == len(section.Content)-1
	switch {
	case isFlow(section) && isLast:
		previous := d.end(section.Content[at.index-2])
		if strings.Contains(d.text[min(previous, from):from], "#") {
			to = d.skip(to, " ,") // the comment stays, and so does the comma before it
		} else {
			from = previous
		}
	case isFlow(section):
		to = d.skip(to, whitespace+",")
	case d.skip(lineStart, " ") == from:
		from, to = lineStart, d.nextLine(to)
		if at.node.Kind == yaml.MappingNode && isBlock(at.node) {
			from, to = d.paragraph(at.key(), from, to)
		}
	default: // the first key after a dash
		to = d.skip(to, whitespace)
	}
	section.Content = slices.Delete(section.Content, at.index-1, at.index+1)
	return splice{from: from, to: to}
}

// paragraph extends the lines of a section to its comments: those between an empty line and its key, and the
// indented ones at its end.
func (d *document) paragraph(key *yaml.Node, from, to int) (int, int) {
	margin := strings.Repeat(" ", key.Column-1)
	above := key.Line - 2 // an index of d.lines
	for above >= 0 && d.has(d.lines[above], margin+"# ") {
		above--
	}
	if above < 0 || !d.has(d.lines[above], d.newline) {
		return from, to
	}
	return d.lines[above], d.skipInnerComments(to, len(margin))
}

// skipInnerComments skips the comment lines that are indented further than indent. They belong to the section above.
func (d *document) skipInnerComments(line, indent int) int {
	for {
		text := d.skip(line, " ")
		if text-line <= indent || !d.has(text, "#") {
			return line
		}
		line = d.nextLine(line)
	}
}
