package yamledit

import (
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// cursor is a node with its ancestors.
type cursor struct {
	node   *yaml.Node
	parent *cursor // nil for the root
	index  int     // in the parent's Content
}

// find follows path as far as it exists, and returns the keys that are left.
func (d *document) find(path []string) (at *cursor, missing []string) {
	at = &cursor{node: d.root}
	for depth, key := range path {
		i := indexOf(at.node, key)
		if i < 0 {
			return at, path[depth:]
		}
		at = at.child(i)
	}
	return at, nil
}

func (c *cursor) child(i int) *cursor {
	return &cursor{node: c.node.Content[i], parent: c, index: i}
}

// key returns the key of a value in a mapping, else nil.
func (c *cursor) key() *yaml.Node {
	if c.parent == nil || c.parent.node.Kind != yaml.MappingNode {
		return nil
	}
	return c.parent.node.Content[c.index-1]
}

// duplicate returns a later key of the same name, or nil. Programs differ in which of the two they use.
func (c *cursor) duplicate() *yaml.Node {
	key := c.key()
	if key == nil {
		return nil
	}
	entries := c.parent.node.Content
	for i := c.index + 1; i < len(entries); i += 2 {
		if entries[i].Value == key.Value {
			return entries[i]
		}
	}
	return nil
}

func (c *cursor) inFlow() bool {
	return c.parent != nil && isFlow(c.parent.node)
}

// scalars returns the scalar values at and below c, in the order of the text.
func (c *cursor) scalars() []*cursor {
	if c.node.Kind == yaml.ScalarNode {
		return []*cursor{c}
	}
	var all []*cursor
	for i := range c.node.Content {
		if c.node.Kind != yaml.MappingNode || i%2 == 1 {
			all = append(all, c.child(i).scalars()...)
		}
	}
	return all
}

// indexOf returns the index of a key's value in node.Content, or -1.
func indexOf(node *yaml.Node, key string) int {
	if node.Kind == yaml.SequenceNode {
		i, err := strconv.Atoi(key)
		if err != nil || i < 0 || i >= len(node.Content) {
			return -1
		}
		return i
	}
	for i := 0; i < len(node.Content); i += 2 {
		if resolve(node.Content[i]).Value == key {
			return i + 1
		}
	}
	return -1
}

// merges reports whether a mapping gets key through `<<`, or may do so.
func merges(node *yaml.Node, key string) bool {
	i := indexOf(node, "<<")
	if i < 0 {
		return false
	}
	onlyMerge := yaml.Node{Kind: yaml.MappingNode, Content: node.Content[i-1 : i+1]}
	var merged map[string]any
	if err := onlyMerge.Decode(&merged); err != nil {
		return true
	}
	_, found := merged[key]
	return found
}

// aliasOf returns the first alias of target in tree, or nil.
func aliasOf(target, tree *yaml.Node) *yaml.Node {
	if tree.Alias == target {
		return tree
	}
	for _, child := range tree.Content {
		if alias := aliasOf(target, child); alias != nil {
			return alias
		}
	}
	return nil
}

// equal compares two trees, ignoring style, position and comments.
func equal(a, b *yaml.Node) bool {
	if a.Kind != b.Kind || a.Value != b.Value || a.ShortTag() != b.ShortTag() {
		return false
	}
	return slices.EqualFunc(a.Content, b.Content, equal)
}

func resolve(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}

func isNull(node *yaml.Node) bool {
	return node.Kind == yaml.ScalarNode && node.ShortTag() == "!!null"
}

func isFlow(node *yaml.Node) bool {
	return node.Style&yaml.FlowStyle != 0
}

// isBlock reports whether node is a collection with one entry a line.
func isBlock(node *yaml.Node) bool {
	return len(node.Content) > 0 && !isFlow(node)
}

func scalar(value string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value}
}

func mapping(key string, value *yaml.Node) *yaml.Node {
	return &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{scalar(key), value}}
}
