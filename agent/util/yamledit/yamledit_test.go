package yamledit

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// edits has the cases of Set, and with a nil value those of Delete. A want that starts with ! is a part of the error.
var edits = []struct {
	text, path string
	value      any
	want       string
}{
	{"# top\na:   1   # one\n\nb: 2\n", "a", 3, "# top\na:   3   # one\n\nb: 2\n"},
	{"a: 'it''s' # c", "a", "x'y", "a: 'x''y' # c"},
	{`a: "q\"\\" # c`, "a", "x", `a: "x" # c`},
	{"a: x\n", "a", "no", "a: \"no\"\n"},
	{"a: x\n", "a", "1\n2 # 3", "a: \"1\\n2 # 3\"\n"},
	{"{küche: ü, a: x}", "a", "https://h:1", "{küche: ü, a: https://h:1}"},
	{"{a: x}", "a", "1,2", `{a: "1,2"}`},
	{"a: one\n  two\nb: 1\n", "a", "x", "a: x\nb: 1\n"},
	{"a: |\n  one\n  # two\nb: 1\n", "a", "x", "a: x\nb: 1\n"},
	{"a: # none\nb: 1\n", "a", "x", "a: x # none\nb: 1\n"},
	{"a: &n !!str old\n", "a", "x", "a: &n !!str x\n"},
	{"a: &n 1\nb: *n\n", "b", 2, "a: &n 1\nb: 2\n"},
	{"a: &n 1\nb: *n\n", "a", 1, "a: &n 1\nb: *n\n"},
	{"a:\n- x\nb: 1\n", "a", []string{"p", "q"}, "a:\n- p\n- q\nb: 1\n"},
	{"a: # keys\n  - x\nb: 1\n", "a", []string{}, "a: [] # keys\nb: 1\n"},
	{"a: [x, # c\n  z, ]\n", "a", []string{"p"}, "a: [p]\n"},
	{"l:\n- a: 1\n- a: 2\n", "l.1.b", 3, "l:\n- a: 1\n- a: 2\n  b: 3\n"},
	{"a: 1\n# of c\nc: 3\n", "b", 2, "a: 1\nb: 2\n# of c\nc: 3\n"},
	{"z: 1\na:\n    b: 1", "c.d.e", 2, "z: 1\na:\n    b: 1\nc:\n    d:\n        e: 2\n"},
	{"s:\n   # of b\n   b: 1\n", "s.a", 2, "s:\n   a: 2\n   # of b\n   b: 1\n"},
	{"s: # empty\n  #a: 1\nt: 1\n", "s.a", 2, "s: # empty\n  a: 2\n  #a: 1\nt: 1\n"},
	{"s:\n  a: 1\n  #b: 2\n", "t", 2, "s:\n  a: 1\n  #b: 2\nt: 2\n"},
	{"s: ~\n", "s.a", 2, "s: {a: 2}\n"},
	{"s: {}\n", "s.a.b", 2, "s: {a: {b: 2}}\n"},
	{"s: { b: 1, } # c\n", "s.a", 2, "s: { b: 1, a: 2, } # c\n"},
	{`{"a": [1]}`, "b", "x", `{"a": [1], "b": "x"}`},
	{"# only a comment\n", "a", 1, "# only a comment\na: 1\n"},
	{"---\na: 1\n---\nb: 1\n", "b", 2, "---\na: 1\nb: 2\n---\nb: 1\n"},
	{"a: &m {k: 1}\nb:\n  <<: *m\n", "b.k", 2, "a: &m {k: 1}\nb:\n  <<: *m\n  k: 2\n"},

	{"a: 1\n# of s\ns:\n  b: [1,\n    2] # x\n# of t\nt: 1\n", "s", nil, "a: 1\n# of s\n# of t\nt: 1\n"},
	{"a: 1\n\n# of s\ns:\n  b: 1\n  #c: 2\n\n# of t\nt: 1\n", "s", nil, "a: 1\n\n# of t\nt: 1\n"},
	{"a:\nb: 1\n", "a", nil, "b: 1\n"},
	{"s:\n  # kept\n  a: 1\nt: 1\n", "s.a", nil, "s: {}\n  # kept\nt: 1\n"},
	{"{a: 1, b: 2}", "a", nil, "{b: 2}"},
	{"{a: 1, b: 2}", "b", nil, "{a: 1}"},
	{"{a: 1, # of a\n b: 2}", "b", nil, "{a: 1, # of a\n }"},
	{"- a: 1\n  b: 2\n", "0.a", nil, "- b: 2\n"},
	{"a: 1\n", "b.c", nil, "a: 1\n"},

	{"a: &n 1\nb: *n\n", "a", 2, "!line 1: cannot set a, its form is unusual: the anchor &n is also used in line 2"},
	{"a: &m {k: 1}\nb: *m\n", "a.j", 2, "!the anchor &m"},
	{"a: &m {k: 1}\nb: *m\n", "b.k", nil, "!line 2: cannot delete b.k, its form is unusual: the section is the alias *m"},
	{"a: {k: &n 1}\nb: *n\n", "a", nil, "!unknown anchor 'n'"},
	{"a: &m {k: 1}\nb: {<<: *m, k: 2}\n", "b.k", nil, "!merged in"},
	{"a: &m {k: {i: 1}}\nb: {<<: *m}\n", "b.k.j", 1, "!merged in"},
	{"a: 1\na: 2\n", "a", 3, "!repeated in line 2"},
	{"a: 1\nb: [1]\n", "b.c", 3, "!line 2: cannot set b.c"},
	{"z: 1\ns: {a}\n", "s.a", 3, "!line 2: cannot set s.a, its form is unusual: the result would have other values"},
	{"a: 1\n# caf\xe9\n", "a", 2, "!line 2: the encoding is not UTF-8"},
	{"a: 1\nb: c: d\n", "a", 2, "!line 2"},
}

func edit(text, path string, value any) ([]byte, error) {
	if value == nil {
		return Delete([]byte(text), strings.Split(path, ".")...)
	}
	return Set([]byte(text), value, strings.Split(path, ".")...)
}

// check runs an edit with each kind of line ending, with and without a byte order mark.
func check(t *testing.T, text, want string, change func(text string) ([]byte, error)) {
	t.Helper()
	for _, mark := range []string{"", byteOrderMark} {
		for _, newline := range []string{"\n", "\r\n", "\r"} {
			input := mark + strings.ReplaceAll(text, "\n", newline)
			got, err := change(input)
			if cause, refused := strings.CutPrefix(want, "!"); refused {
				if !strings.Contains(fmt.Sprint(err), cause) {
					t.Errorf("%q became %q, %v; want the error %q", input, got, err, cause)
				}
				continue
			}
			if err != nil || string(got) != mark+strings.ReplaceAll(want, "\n", newline) {
				t.Errorf("%q became %q, %v; want %q", input, got, err, want)
			}
		}
	}
}

func TestSetAndDelete(t *testing.T) {
	for _, c := range edits {
		check(t, c.text, c.want, func(text string) ([]byte, error) { return edit(text, c.path, c.value) })
	}
}

func TestMerge(t *testing.T) {
	const section = "# why\ns:\n  k: 1 # one\n\n# too\nt: 2\n"
	for text, want := range map[string]string{
		"a: 1\n# last":  "a: 1\n# last\n\n" + section,
		"a: 1\n\n":      "a: 1\n\n" + section,
		"a: 1\n...\n":   "a: 1\n\n" + section + "...\n",
		" t: 1\n":       " t: 2\n\n # why\n s:\n   k: 1 # one\n",
		"s: {j: 0}\n":   "s: {j: 0, k: 1}\n\n# too\nt: 2\n",
		"{a: 1} # c\n":  "{a: 1, s: {k: 1}, t: 2} # c\n",
		"a: 1\ns: no\n": "!line 2: cannot set s.k",
	} {
		check(t, text, want, func(text string) ([]byte, error) { return Merge([]byte(text), section) })
	}
}

func TestRewrite(t *testing.T) {
	check(t, "old: [old, 'an old', &a old] # old\nb: *a\n", "old: [newer, 'an newer', &a newer] # old\nb: *a\n", func(text string) ([]byte, error) {
		return Rewrite([]byte(text), func(n *yaml.Node) string { return strings.ReplaceAll(n.Value, "old", "newer") })
	})
}

func TestHas(t *testing.T) {
	for path, want := range map[string]bool{"a.k": true, "b.k": true, "a.j": false, "a.k.x": false, "c": false, "d": false} {
		if got := Has([]byte("a: &m {k: 0}\nb: *m\nc:\nd: ''\n"), strings.Split(path, ".")...); got != want {
			t.Errorf("%s: %v", path, got)
		}
	}
}

// FuzzEdit compares each accepted edit with the same change in the decoded maps, where aliases and merges are resolved.
func FuzzEdit(f *testing.F) {
	for _, c := range edits {
		f.Add(c.text, c.path, fmt.Sprint(c.value), c.value == nil)
		f.Add(byteOrderMark+strings.ReplaceAll(c.text, "\n", "\r\n"), c.path, "- x: [", c.value != nil)
	}
	f.Fuzz(func(t *testing.T, text, path, word string, remove bool) {
		// These two must not panic.
		_, _ = Merge([]byte(text), "s:\n  a: [1]\n")
		_, _ = Rewrite([]byte(text), func(*yaml.Node) string { return word })

		var value any = word
		if remove {
			value = nil
		}
		result, err := edit(text, path, value)
		if err != nil {
			return
		}
		again, err := edit(string(result), path, value)
		if err != nil || string(again) != string(result) {
			t.Fatalf("%q became %q, and then %q, %v", text, result, again, err)
		}
		var want, got, twin any
		if yaml.Unmarshal([]byte(text), &want) != nil || yaml.Unmarshal([]byte(text), &twin) != nil || !reflect.DeepEqual(want, twin) {
			return // it has repeated keys, or NaN
		}
		if strings.Contains(path, "<<") || !editMaps(want, strings.Split(path, "."), value) {
			return
		}
		if err := yaml.Unmarshal(result, &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%q became %q, which is %v, %v; want %v", text, result, got, err, want)
		}
	})
}

// editMaps returns false if the path leads through anything but maps with string keys.
func editMaps(tree any, path []string, value any) bool {
	section, ok := tree.(map[string]any)
	if !ok {
		return false
	}
	key := path[0]
	switch {
	case len(path) > 1:
		if section[key] == nil && value != nil {
			section[key] = map[string]any{}
		}
		return editMaps(section[key], path[1:], value)
	case value == nil:
		delete(section, key)
	default:
		section[key] = value
	}
	return true
}
