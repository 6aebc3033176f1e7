package golden

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

var record = flag.String("record", "", "write what this release answers into this directory of testdata")

// records returns the recorded files whose name matches a pattern.
func records(t *testing.T, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("testdata", "*", pattern+".json"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no record of %s: %v", pattern, err)
	}
	return files
}

// answers is the content of a file in testdata: answers in JSON by question.
type answers map[string]any

// identity maps a list to the key that identifies its elements. Elements of other lists are merged,
// and their values are not compared.
var identity = map[string]string{
	"standbys": "node", "views": "node", "changes": "term", "steps": "name", "services": "name", "problems": "severity", "doctor": "check",
}

// varying has the keys whose values depend on time, chance or the machine.
var varying = keys("cluster_id", "version", "since", "at", "fresh_at", "knew", "served_at", "lease_remaining_seconds", "wait_seconds", "lag_seconds", "seconds",
	"revision", "lag_revisions", "online", "leader", "arbiter", "over", "api_url", "port", "txt[]", "result", "by")

// sentences has the keys with text for people, whose wording may change.
var sentences = keys("what", "why", "why[]", "do", "reason", "notes[]", "text", "copy", "holder[]", "description", "not_rehearsed")

// machineProblems has the codes of problems that only some machines show.
var machineProblems = keys("condition", "board-setup", "machine-id")

func keys(names ...string) map[string]bool {
	m := map[string]bool{}
	for _, n := range names {
		m[n] = true
	}
	return m
}

// placeholder returns the value that testdata has for one that is not compared.
func placeholder(key string, v any) any {
	switch v.(type) {
	case string:
		if slices.Contains([]string{"since", "at", "fresh_at", "knew", "served_at"}, key) {
			return "2026-01-01T00:00:00Z"
		}
		return "…"
	case float64:
		return 1.0
	}
	return v
}

// flatten lists all values below v by path, as JSON. Of values that are not compared it lists the
// type.
func flatten(path, key string, v any, out map[string]string) {
	switch v := v.(type) {
	case map[string]any:
		out[path] = "object"
		for k, e := range v {
			flatten(path+"."+k, k, e, out)
		}
	case []any:
		out[path] = "array"
		if len(v) == 0 {
			out[path] = "[]"
		}
		for _, e := range v {
			o, _ := e.(map[string]any)
			id := identity[key]
			switch {
			case o == nil:
				flatten(path+"[]", key+"[]", e, out)
			case key == "problems" && o["code"] != nil:
				flatten(fmt.Sprintf("%s[%v]", path, o["code"]), key+"[]", e, out)
			case id != "":
				flatten(fmt.Sprintf("%s[%v]", path, o[id]), key+"[]", e, out)
			default:
				for k, e := range o {
					out[path+"[]."+k] = kind(e)
				}
			}
		}
	default:
		out[path] = kind(v)
		if v != nil && !varying[key] && !sentences[key] {
			b, _ := json.Marshal(v) // what was decoded from JSON can be encoded
			out[path] = string(b)
		}
	}
}

// kind returns the JSON type of a value.
func kind(v any) string {
	switch v.(type) {
	case nil:
		return "null"
	case string:
		return "string"
	case float64:
		return "number"
	case bool:
		return "boolean"
	case []any:
		return "array"
	}
	return "object"
}

// changed lists what the old answer has and the new one lacks, or has with another type or value.
func changed(name string, old, now any) (lines []string) {
	want, got := map[string]string{}, map[string]string{}
	flatten(name, name, old, want)
	flatten(name, name, now, got)
	for _, path := range slices.Sorted(maps.Keys(want)) {
		switch now, ok := got[path]; {
		case !ok:
			lines = append(lines, fmt.Sprintf("%s is gone; it was %s", path, want[path]))
		case now != want[path]:
			lines = append(lines, fmt.Sprintf("%s is %s; it was %s", path, now, want[path]))
		}
	}
	return lines
}

// trim removes what a record does not need: values that are not compared, and list elements that
// add no path.
func trim(key string, v any) any {
	switch v := v.(type) {
	case map[string]any:
		delete(v, "members_without_answer") // exists only until gossip notices the loss
		delete(v, "failed_at")              // exists only if the arbiter has outlived the master
		for k := range v {
			v[k] = trim(k, v[k])
		}
	case []any:
		have, few := map[string]string{}, []any{}
		for _, e := range v {
			if o, ok := e.(map[string]any); ok {
				if machineProblems[fmt.Sprint(o["code"])] {
					continue
				}
				e = trim(key, e)
			} else {
				e = trim(key+"[]", e)
			}
			before := len(have)
			if flatten("", key, []any{e}, have); len(have) > before {
				few = append(few, e)
			}
		}
		return few
	default:
		if varying[key] || sentences[key] {
			return placeholder(key, v)
		}
	}
	return v
}

func read(t *testing.T, name string) answers {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	var a answers
	if err := json.Unmarshal(b, &a); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return a
}

func write(t *testing.T, name string, a answers) {
	t.Helper()
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", " ")
	if err := enc.Encode(a); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join("testdata", *record)
	must(t, os.MkdirAll(dir, 0o755))
	if err := os.WriteFile(filepath.Join(dir, name+".json"), b.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
}
