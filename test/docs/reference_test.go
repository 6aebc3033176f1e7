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

	"gopkg.in/yaml.v3"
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

// commonFlags are described once in the reference, unless a command gives one another meaning.
var commonFlags = []string{"--config", "--data-dir", "--dry-run", "--gossip-key-file", "--key", "--output", "--pki-dir", "--wait", "--watch", "--why", "--yes"}

var (
	flagName = regexp.MustCompile(`--[\w-]+`)
	padding  = regexp.MustCompile(`  +`)
)

// flagHelp is a line of a command's list of flags, without its alignment.
type flagHelp struct{ name, syntax, meaning string }

func parseFlagHelp(line string) flagHelp {
	syntax, meaning, _ := strings.Cut(padding.ReplaceAllString(strings.TrimSpace(line), "\t"), "\t")
	return flagHelp{flagName.FindString(syntax), syntax, meaning}
}

// usualMeanings returns the most frequent help of each common flag, by its name.
func usualMeanings(all []commandHelp) map[string]flagHelp {
	uses := map[flagHelp]int{}
	usual := map[string]flagHelp{}
	for _, c := range all {
		for line := range strings.Lines(c.Flags) {
			f := parseFlagHelp(line)
			uses[f]++
			if slices.Contains(commonFlags, f.name) && uses[f] > uses[usual[f.name]] {
				usual[f.name] = f
			}
		}
	}
	return usual
}

func commandReference(t *testing.T, m *markdown) {
	all := ask(t, nil).Help
	m.line("# Commands\n\nThe same text is in `--help` and in `man relevo`. The flags of [relevo](#relevo) itself apply to every command.\n")
	for _, c := range all {
		if words := strings.Fields(c.Path); len(words) == 2 {
			m.line("[%s](#relevo-%s)", code(words[1]), words[1])
		}
	}
	m.line("\n## Common flags\n\nA command takes those that its first line shows in brackets.")
	m.table("flag", "meaning")
	usual := usualMeanings(all)
	for _, name := range slices.Sorted(maps.Keys(usual)) {
		m.row(code(usual[name].syntax), usual[name].meaning)
	}
	for _, c := range all {
		commandSection(m, c, usual)
	}
}

func commandSection(m *markdown, c commandHelp, usual map[string]flagHelp) {
	usage := strings.TrimSuffix(c.Usage, " [flags]")
	var flags, examples string
	for line := range strings.Lines(c.Flags) {
		if f := parseFlagHelp(line); usual[f.name] == f {
			usage += " [" + f.name + "]"
		} else {
			flags += line
		}
	}
	for line := range strings.Lines(c.Example) {
		if strings.TrimSpace(line) != c.Path { // which would only repeat the heading
			examples += line
		}
	}
	if flags != "" {
		usage += " [flags]"
	}
	m.line("\n## %s\n\n```text\n%s\n\n%s", c.Path, usage, strings.TrimSpace(cmp.Or(c.Long, c.Short)))
	if flags != "" {
		m.line("\nFlags:\n%s", strings.TrimRight(flags, "\n"))
	}
	if examples != "" {
		m.line("\nExamples:\n%s", strings.TrimRight(examples, "\n"))
	}
	m.line("```")
}

// configurationReference reads reference.yaml, whose keys and defaults the tests of package config compare with the schema.
func configurationReference(t *testing.T, m *markdown) {
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(readFile(t, "agent/config/reference.yaml")), &document); err != nil {
		t.Fatal(err)
	}
	m.line("# Configuration\n\nEvery key of `/etc/relevo/relevo.yaml`. The value is the default, unless the description calls the key required or names")
	m.line("another default. A duration has a unit: 500ms, 6s, 30m, 12h, 7d. `sudo relevo config check` validates the file.")
	configurationSection(t, m, "", document.Content[0])
}

func configurationSection(t *testing.T, m *markdown, prefix string, section *yaml.Node) {
	var subsections [][]*yaml.Node
	m.table("key", "value", "description")
	for pair := range slices.Chunk(section.Content, 2) {
		key, value := pair[0], pair[1]
		if value.Kind == yaml.MappingNode {
			subsections = append(subsections, pair)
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
	for _, pair := range subsections {
		name := prefix + pair[0].Value
		m.line("\n## %s", name)
		if text := comment(pair[0]); text != "" {
			m.line("\n%s", text)
		}
		configurationSection(t, m, name+".", pair[1])
	}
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
	m.line("NODE, OTHER and NAME are its `values`. HOST is its `host`, or else the member that you asked. \"The details\" are its `why` and `do`.")
	m.line("A variant, after a dot, shows a meaning only if it differs from that of its code.")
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
					m.row(code(name)+" with the `case` "+code(narrower), cmp.Or(text("problem."+full), meaning), text(key))
				}
			}
		}
	}
	if missing > 0 {
		t.Errorf("%d codes are in no group of constants with a heading", missing)
	}
}
