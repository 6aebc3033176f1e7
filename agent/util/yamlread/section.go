package yamlread

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/plaintext"
)

// Reader checks the value n of the key at path and stores it, or records a mistake.
type Reader func(n *yaml.Node, path string)

// Field is one key of a section.
type Field struct {
	Key      string
	Read     Reader
	Required bool
}

// Section reads a mapping, and returns the values of its known keys, valid or not. It refuses unknown, repeated and
// missing keys, and values that are empty or not [Decoder.Plain].
func (d *Decoder) Section(n *yaml.Node, path string, fields []Field) map[string]*yaml.Node {
	if n.Kind != yaml.MappingNode {
		correction := d.pairSlip(strings.TrimSpace(d.line(n.Line)))
		d.Fail(n, path, "%s", cmp.Or(correction, fmt.Sprintf("is %s: a section with keys is needed (%s)", Describe(n), keys(fields))))
		return nil
	}
	values := map[string]*yaml.Node{}
	firstLine := map[string]int{}
	written := map[string]bool{} // in any case, so that a capital letter is one mistake and not two
	for i := 0; i+1 < len(n.Content); i += 2 {
		k, v := n.Content[i], n.Content[i+1]
		written[strings.ToLower(k.Value)] = true
		known := slices.IndexFunc(fields, func(f Field) bool { return f.Key == k.Value })
		at := Join(path, k.Value)
		switch {
		case k.Kind != yaml.ScalarNode:
			d.Fail(k, path, "a key must be a word, not %s", Describe(k))
		case known < 0:
			d.Fail(k, path, "%s", cmp.Or(signSlip(k.Value), "unknown key "+Quote(k.Value)+": "+d.hint(k.Value, path, fields)))
		case values[k.Value] != nil:
			d.Fail(k, at, "is given twice: first at line %d", firstLine[k.Value])
		default:
			values[k.Value], firstLine[k.Value] = v, k.Line
			d.readValue(k, v, at, fields[known].Read)
		}
	}
	for _, f := range fields {
		if f.Required && !written[f.Key] {
			d.Fail(n, Join(path, f.Key), "is missing")
		}
	}
	return values
}

func (d *Decoder) readValue(key, value *yaml.Node, path string, read Reader) {
	switch {
	case IsNull(value):
		d.Fail(key, path, "has no value: give one, or remove the line")
	case value.Kind == yaml.AliasNode:
		d.Fail(value, path, "is an alias (*%s): write the value out", value.Value)
	case d.Plain(value, path):
		read(value, path)
	}
}

// Plain refuses anchors and tags, which these files do not need.
func (d *Decoder) Plain(n *yaml.Node, path string) bool {
	if n.Anchor != "" {
		d.Fail(n, path, "has an anchor (&%s): write the value out where it is used", n.Anchor)
		return false
	}
	if n.Style&yaml.TaggedStyle != 0 {
		d.Fail(n, path, "has a tag (%s): remove it", n.Tag)
		return false
	}
	return true
}

// Join returns the path of a key in the section at path.
func Join(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}

func keys(fields []Field) string {
	var k []string
	for _, f := range fields {
		k = append(k, f.Key)
	}
	return strings.Join(k, ", ")
}

// hint suggests the key that was probably meant, or lists the known ones.
func (d *Decoder) hint(key, path string, fields []Field) string {
	norm := normal(key)
	best, bestDist := "", 1+max(1, len(norm)/4)
	for _, f := range fields {
		if n := distance(norm, f.Key); n < bestDist {
			best, bestDist = f.Key, n
		}
	}
	if best != "" {
		return fmt.Sprintf("did you mean %s?", best)
	}
	// The other common mistake is the right key in the wrong section.
	if places := d.placesOf(norm); len(places) == 1 && places[0] != Join(path, norm) {
		return fmt.Sprintf("it belongs in its section: %s", places[0])
	}
	return "known keys here: " + keys(fields)
}

// placesOf returns all paths that end in key.
func (d *Decoder) placesOf(key string) []string {
	var out []string
	for _, p := range d.Paths() {
		if p == key || strings.HasSuffix(p, "."+key) {
			out = append(out, p)
		}
	}
	return out
}

// normal converts leaseTTL, lease-ttl, LEASE_TTL and a name in quotes to lease_ttl.
func normal(key string) string {
	key = strings.Trim(key, plaintext.Quotes+`"'`)
	if len(key) > 64 {
		key = key[:64]
	}
	var b strings.Builder
	for i, r := range key {
		switch {
		case r == '-' || r == ' ':
			b.WriteByte('_')
		case r >= 'A' && r <= 'Z':
			if i > 0 && key[i-1] >= 'a' && key[i-1] <= 'z' {
				b.WriteByte('_')
			}
			b.WriteRune(r - 'A' + 'a')
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

// distance counts how many letters must be added, dropped, changed or swapped with their
// neighbour to turn a into b.
func distance(a, b string) int {
	prev2 := make([]int, len(b)+1)
	prev := make([]int, len(b)+1)
	cur := make([]int, len(b)+1)
	for j := range prev {
		prev[j] = j
	}
	for i := 1; i <= len(a); i++ {
		cur[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			cur[j] = min(prev[j]+1, cur[j-1]+1, prev[j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				cur[j] = min(cur[j], prev2[j-2]+1)
			}
		}
		prev2, prev, cur = prev, cur, prev2
	}
	return prev[len(b)]
}
