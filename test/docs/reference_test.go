package docs

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

var update = flag.Bool("update", false, "write docs/reference anew")

// TestReference holds the generated pages current. `make docs` runs it with -update.
func TestReference(t *testing.T) {
	for name, generate := range map[string]func(*testing.T, *markdown){
		"commands":      commandReference,
		"configuration": configurationReference,
		"http-api":      routeReference,
		"problems":      problemReference,
	} {
		t.Run(name, func(t *testing.T) {
			var m markdown
			m.line("<!-- Generated from the code by `make docs`. Do not edit. -->\n")
			generate(t, &m)
			path := "docs/reference/" + name + ".md"
			if *update {
				if err := os.WriteFile(filepath.Join(root, path), []byte(m.String()), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if readFile(t, path) != m.String() {
				t.Errorf("%s differs from the code: run `make docs`", path)
			}
		})
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

type markdown struct{ strings.Builder }

func (m *markdown) line(format string, args ...any) { fmt.Fprintf(m, format+"\n", args...) }

func (m *markdown) table(heads ...string) {
	m.line("")
	m.row(heads...)
	m.line("|%s", strings.Repeat("---|", len(heads)))
}

func (m *markdown) row(cells ...string) {
	escape := strings.NewReplacer("|", `\|`, "\n", " ")
	for _, cell := range cells {
		m.WriteString("| " + escape.Replace(cell) + " ")
	}
	m.line("|")
}

func code(text string) string { return "`" + text + "`" }

// configurationReference reads reference.yaml, whose keys and defaults the tests of package config compare with the schema.
func configurationReference(t *testing.T, m *markdown) {
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(readFile(t, "agent/config/reference.yaml")), &document); err != nil {
		t.Fatal(err)
	}
	m.line("# Configuration\n\nEvery key of `/etc/relevo/relevo.yaml` and its [drop-ins](../operate.md#drop-ins). The value is the default, unless the description calls the key required or names")
	m.line("another default. A duration has a unit: 500ms, 6s, 30m, 12h, 7d. A change needs [a reload or a restart](../operate.md#maintenance).")
	configurationSection(t, m, "", document.Content[0])
}

func configurationSection(t *testing.T, m *markdown, prefix string, section *yaml.Node) {
	m.table("key", "value", "description")
	for _, sub := range configurationRows(t, m, prefix, section) {
		m.line("\n## %s", sub.name)
		if sub.description != "" {
			m.line("\n%s", sub.description)
		}
		configurationSection(t, m, sub.name+".", sub.keys)
	}
}

type subsection struct {
	name, description string
	keys              *yaml.Node
}

// configurationRows writes the keys of a section, and returns the subsections that need a table of their own.
func configurationRows(t *testing.T, m *markdown, prefix string, section *yaml.Node) (subsections []subsection) {
	for pair := range slices.Chunk(section.Content, 2) {
		key, value := pair[0], pair[1]
		if value.Kind == yaml.MappingNode {
			sub := subsection{prefix + key.Value, comment(key), value}
			if sub.description == "" && len(value.Content)/2 <= 2 {
				subsections = append(subsections, configurationRows(t, m, sub.name+".", value)...)
			} else {
				subsections = append(subsections, sub)
			}
			continue
		}
		value.Style |= yaml.FlowStyle
		text, err := yaml.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		if comment(key) == "" {
			t.Errorf("reference.yaml does not describe %s%s", prefix, key.Value)
		}
		m.row(code(prefix+key.Value), code(strings.TrimSpace(string(text))), comment(key))
	}
	return subsections
}

var pageName = regexp.MustCompile(`docs/([\w-]+\.md)`)

func comment(key *yaml.Node) string {
	text := strings.NewReplacer("\n# ", " ", "*", `\*`).Replace("\n" + key.HeadComment)
	return pageName.ReplaceAllString(strings.TrimSpace(text), "[$1](../$1)")
}

var (
	constantGroup = regexp.MustCompile(`(?s)// ([^\n]+)\.\nconst \((.*?)\n\)`)
	problemCode   = regexp.MustCompile(`\sCode += "([^"]+)"`)
)

// problemReference joins the codes with the English texts of the web UI.
func problemReference(t *testing.T, m *markdown) {
	var texts map[string]any
	if err := json.Unmarshal([]byte(readFile(t, "agent/addons/web/static/texts/en.json")), &texts); err != nil {
		t.Fatal(err)
	}
	// The web UI has a text for each condition instead.
	texts["problem.condition"] = "NODE has the [condition](../monitoring.md#conditions) NAME."
	texts["advice.condition"] = "`relevo health NODE` has the measurements and advice."
	placeholders := strings.NewReplacer("{here}", "HOST", "{node}", "NODE", "{other}", "OTHER", "{name}", "NAME")
	text := func(key string) string {
		s, _ := texts[key].(string)
		return placeholders.Replace(s)
	}
	m.line("# Problem codes\n\nEach entry of `problems` in `relevo status -o json` has a stable `code`. Match on that, not on the message.")
	m.line("NODE, OTHER and NAME are its `values`; a number in NAME is also there as `seconds` or `term`. HOST is its `host`, or else the member that you asked. \"The details\" are its `why` and `do`.")
	m.line("A variant, after a dot or with a `case`, shows a meaning only if it differs from that of its code.")
	source := readFile(t, "agent/api/codes.go")
	missing := len(problemCode.FindAllString(source, -1))
	for _, group := range constantGroup.FindAllStringSubmatch(source, -1) {
		for i, match := range problemCode.FindAllStringSubmatch(group[2], -1) {
			if i == 0 {
				m.line("\n## %s", group[1])
				m.table("code", "meaning", "what to do")
			}
			missing--
			name := match[1]
			family, _, _ := strings.Cut(name, ".")
			meaning := cmp.Or(text("problem."+name), text("problem."+family))
			if meaning == "" {
				t.Errorf("the web UI has no text for %s", name)
			}
			shown := meaning
			if name != family && meaning == text("problem."+family) && strings.Contains(group[2], strconv.Quote(family)) {
				shown = ""
			}
			m.row(code(name), shown, text("advice."+name))
			for _, key := range slices.Sorted(maps.Keys(texts)) {
				narrower, ok := strings.CutPrefix(key, "advice."+name+".")
				if full := name + "." + narrower; ok && !strings.Contains(source, strconv.Quote(full)) {
					m.row(code(name)+", case "+code(narrower), text("problem."+full), text(key))
				}
			}
		}
	}
	if missing > 0 {
		t.Errorf("%d codes are in no group of constants with a heading", missing)
	}
}
