// Package yamledit changes YAML that people also edit. It replaces only the bytes of the value in question, so comments,
// order, quotes, indentation, line endings and a byte order mark are kept. It parses every result and compares it with the
// intended tree: an edit is either exact, or refused with its line and cause.
//
// A path lists the keys from the top; in a sequence, the key is the index. Only the first document is edited.
package yamledit

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Has reports whether text has a value other than null or "" at path.
func Has(text []byte, path ...string) bool {
	doc, err := parse(text)
	if err != nil {
		return false
	}
	node := doc.root
	for _, key := range path {
		i := indexOf(node, key)
		if i < 0 {
			return false
		}
		node = resolve(node.Content[i])
	}
	return !isNull(node) && !equal(node, scalar(""))
}

// Set returns text with value at path. It adds the keys that are missing.
func Set(text []byte, value any, path ...string) ([]byte, error) {
	if s, ok := value.(string); ok {
		return set(text, scalar(s), path) // Encode would drop a leading line break
	}
	var node yaml.Node
	if err := node.Encode(value); err != nil {
		return nil, err
	}
	return set(text, &node, path)
}

func set(text []byte, value *yaml.Node, path []string) ([]byte, error) {
	doc, err := parse(text)
	if err != nil {
		return nil, err
	}
	action := "set " + strings.Join(path, ".")
	at, missing := doc.find(path)
	if len(missing) == 0 && equal(at.node, value) {
		return text, nil
	}
	if err := doc.checkEditable(at, missing, action); err != nil {
		return nil, err
	}
	// A key of its own overrides a merged one, which is right for a value but would hide the rest of a section.
	if len(missing) > 1 && merges(at.node, missing[0]) {
		return nil, refusal(at.node.Line, action, missing[0]+" is merged in with <<")
	}
	for _, key := range slices.Backward(missing) {
		value = mapping(key, value)
	}
	if len(missing) == 0 || isNull(at.node) {
		return doc.apply(action, doc.replace(at, value))
	}
	return doc.apply(action, doc.insert(at, value))
}

// Delete returns text without the key at path, which need not exist. Comments around the entry are kept, except
// those of a section that follows an empty line, as [Merge] appends one.
func Delete(text []byte, path ...string) ([]byte, error) {
	doc, err := parse(text)
	if err != nil {
		return nil, err
	}
	action := "delete " + strings.Join(path, ".")
	at, missing := doc.find(path)
	if len(missing) > 0 && merges(at.node, missing[0]) {
		return nil, refusal(at.node.Line, action, missing[0]+" is merged in with <<")
	}
	if len(missing) > 0 && at.node.Kind != yaml.AliasNode {
		return text, nil
	}
	if err := doc.checkEditable(at, missing, action); err != nil {
		return nil, err
	}
	key := at.key()
	if key == nil {
		return nil, refusal(at.node.Line, action, "it is not a key of a mapping")
	}
	if merges(at.parent.node, key.Value) {
		return nil, refusal(key.Line, action, key.Value+" is also merged in with <<")
	}
	return doc.apply(action, doc.remove(at))
}

// Merge sets the values that section has, a mapping in block style. Its top-level keys that text lacks are
// appended as they are written, with their comments.
func Merge(text []byte, section string) ([]byte, error) {
	source, err := parse([]byte(section))
	if err != nil {
		return nil, err
	}
	if source.root.Kind != yaml.MappingNode {
		return nil, errors.New("the section to add has no keys")
	}
	entries := source.root.Content
	from := 0
	for i := 0; i < len(entries); i += 2 {
		to := len(section)
		if i+2 < len(entries) {
			to = source.lineEnd(source.end(entries[i+1]))
		}
		text, err = mergeEntry(text, entries[i], entries[i+1], section[from:to])
		if err != nil {
			return nil, err
		}
		from = to
	}
	return text, nil
}

func mergeEntry(text []byte, key, value *yaml.Node, written string) ([]byte, error) {
	doc, err := parse(text)
	if err != nil {
		return nil, err
	}
	root := doc.root
	if root.Kind != yaml.MappingNode || isFlow(root) || indexOf(root, key.Value) >= 0 || merges(root, key.Value) {
		return setLeaves(text, value, []string{key.Value})
	}
	return doc.apply("add "+key.Value, doc.appendEntry(key, value, written))
}

func setLeaves(text []byte, value *yaml.Node, path []string) ([]byte, error) {
	if value.Kind != yaml.MappingNode || len(value.Content) == 0 {
		return set(text, value, path)
	}
	for i := 0; i < len(value.Content); i += 2 {
		var err error
		text, err = setLeaves(text, value.Content[i+1], append(slices.Clip(path), value.Content[i].Value))
		if err != nil {
			return nil, err
		}
	}
	return text, nil
}

// Rewrite replaces each scalar value by the string that change returns for it. The nodes have their lines and
// columns in text. Unlike with [Set], aliases follow the new value of their anchor.
func Rewrite(text []byte, change func(scalar *yaml.Node) string) ([]byte, error) {
	doc, err := parse(text)
	if err != nil {
		return nil, err
	}
	var splices []splice
	for _, at := range (&cursor{node: doc.root}).scalars() {
		value := change(at.node)
		if value != at.node.Value {
			splices = append(splices, doc.replace(at, scalar(value)))
		}
	}
	if len(splices) == 0 {
		return text, nil
	}
	return doc.apply("change the value", splices...)
}

// checkEditable refuses an edit that would also change other values, or that has no mapping for its missing keys.
func (d *document) checkEditable(at *cursor, missing []string, action string) error {
	node := at.node
	if len(missing) > 0 && node.Kind == yaml.AliasNode {
		return refusal(node.Line, action, "the section is the alias *"+node.Value)
	}
	if len(missing) > 0 && node.Kind != yaml.MappingNode && !isNull(node) {
		return refusal(node.Line, action, "this value is not a list of settings")
	}
	for c := at; c != nil; c = c.parent {
		if alias := aliasOf(c.node, d.root); alias != nil {
			return refusal(c.node.Line, action, fmt.Sprintf("the anchor &%s is also used in line %d", alias.Value, alias.Line))
		}
		if again := c.duplicate(); again != nil {
			return refusal(c.key().Line, action, fmt.Sprintf("the key %s is repeated in line %d", again.Value, again.Line))
		}
	}
	return nil
}

func refusal(line int, action, cause string) error {
	return fmt.Errorf("line %d: cannot %s, its form is unusual: %s", line, action, cause)
}
