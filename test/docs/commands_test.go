package docs

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
)

// line is a command line of relevo.
type line struct {
	Args []string
	// Part is set if the line comes from the middle of a sentence, where arguments may be missing.
	Part bool
}

func (l line) String() string { return "`relevo " + strings.Join(l.Args, " ") + "`" }

var inline = regexp.MustCompile("`((?:sudo )?relevo [^`]+)`")

// TestCommands parses every command line of the manual with relevo's own commands. It finds unknown
// commands and flags, and wrong numbers of arguments.
func TestCommands(t *testing.T) {
	var lines []line
	var where []string
	add := func(p page, shell string, part bool) {
		for _, words := range commands(shell) {
			if args, ok := relevoArgs(words); ok {
				lines, where = append(lines, line{args, part}), append(where, p.path)
			}
		}
	}
	for _, p := range readManual(t) {
		for _, f := range p.fences {
			if f.language == "sh" {
				add(p, f.text, false)
			}
		}
		for _, m := range inline.FindAllStringSubmatch(p.prose, -1) {
			add(p, strings.ReplaceAll(m[1], "\n", " "), true)
		}
	}
	if len(lines) == 0 {
		t.Fatal("the manual shows no command line")
	}
	for i, wrong := range check(t, lines) {
		if wrong != "" {
			t.Errorf("%s: %v: %s", where[i], lines[i], wrong)
		}
	}
}

// TestWrongCommands proves that TestCommands can fail.
func TestWrongCommands(t *testing.T) {
	lines := []line{
		{Args: []string{"statsu"}}, {Args: []string{"status", "--wacht"}}, {Args: []string{"status", "pi1"}}, {Args: []string{"remove"}},
		{Args: []string{"token", "create", "--uses", "many"}}, {Args: []string{"token", "make"}, Part: true}, {Args: []string{"remove", "--frce"}, Part: true},
	}
	for i, wrong := range check(t, lines) {
		if wrong == "" {
			t.Errorf("the wrong command line %v was accepted", lines[i])
		}
	}
}

// TestExamples parses every example in the help of relevo's commands.
func TestExamples(t *testing.T) {
	var lines []line
	var where []string
	for command, text := range ask(t, nil).Examples {
		own := false
		for _, words := range commands(text) {
			if args, ok := relevoArgs(words); ok {
				lines, where = append(lines, line{Args: args}), append(where, command)
				own = own || strings.HasPrefix("relevo "+strings.Join(args, " ")+" ", command+" ")
			}
		}
		if !own {
			t.Errorf("no example of %s uses it", command)
		}
	}
	if len(lines) == 0 {
		t.Fatal("the help shows no example")
	}
	for i, wrong := range check(t, lines) {
		if wrong != "" {
			t.Errorf("%s --help: %v: %s", where[i], lines[i], wrong)
		}
	}
}

// check returns the mistake in each command line; "" = none.
func check(t *testing.T, lines []line) []string {
	t.Helper()
	return ask(t, lines).Wrong
}

// answer is what testdata/parse.go says.
type answer struct {
	Wrong    []string
	Examples map[string]string
	Help     []commandHelp
}

type commandHelp struct{ Path, Usage, Short, Long, Flags, Example string }

// ask runs testdata/parse.go as a part of relevo.
func ask(t *testing.T, lines []line) (a answer) {
	t.Helper()
	parser, err := filepath.Abs("testdata/parse.go")
	if err != nil {
		t.Fatal(err)
	}
	main, err := filepath.Abs(filepath.Join(root, "cmd/relevo"))
	if err != nil {
		t.Fatal(err)
	}
	overlay := filepath.Join(t.TempDir(), "overlay.json")
	replace, err := json.Marshal(map[string]any{"Replace": map[string]string{filepath.Join(main, "parse_for_docs.go"): parser}})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(overlay, replace, 0o600); err != nil {
		t.Fatal(err)
	}
	in, err := json.Marshal(lines)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("go", "run", "-overlay", overlay, ".")
	cmd.Dir = main
	cmd.Stdin = bytes.NewReader(in)
	var said bytes.Buffer
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(out, &a)
	}
	if err != nil || len(a.Wrong) != len(lines) {
		t.Fatalf("parse the command lines: %v\n%s%s", err, out, said.Bytes())
	}
	return a
}

// relevoArgs returns the arguments of a command that runs relevo, also through sudo or ssh.
func relevoArgs(words []string) ([]string, bool) {
	i := slices.Index(words, "relevo")
	if i < 0 || i > 0 && words[0] != "sudo" && words[0] != "ssh" {
		return nil, false
	}
	return words[i+1:], true
}

// commands splits shell text into commands, and these into words. It drops comments and
// redirections.
func commands(text string) (out [][]string) {
	var words []string
	var word strings.Builder
	begun, target := false, false // begun: inside a word; target: the word is the file of a redirection
	endWord := func() {
		if begun && !target {
			words = append(words, word.String())
		}
		if begun {
			target = false
		}
		word.Reset()
		begun = false
	}
	endCommand := func() {
		endWord()
		if len(words) > 0 {
			out = append(out, words)
		}
		words = nil
	}
	quote := rune(0)
	runes := []rune(strings.ReplaceAll(text, "\\\n", " "))
	for i := 0; i < len(runes); i++ {
		switch r := runes[i]; {
		case quote != 0 && r == quote:
			quote = 0
		case quote != 0:
			word.WriteRune(r)
		case r == '\'' || r == '"':
			quote, begun = r, true
		case r == '#' && !begun:
			for i+1 < len(runes) && runes[i+1] != '\n' {
				i++
			}
		case strings.ContainsRune("\n|;&()", r):
			endCommand()
		case r == '<' || r == '>':
			endWord()
			target = true
		case unicode.IsSpace(r):
			endWord()
		default:
			word.WriteRune(r)
			begun = true
		}
	}
	endCommand()
	return out
}
