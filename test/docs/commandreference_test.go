package docs

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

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

// sharedFlags returns the flags that several commands describe alike, by name. Of two meanings, the more frequent wins.
func sharedFlags(all []commandHelp) map[string]flagHelp {
	uses := map[flagHelp]int{}
	shared := map[string]flagHelp{}
	for _, c := range all {
		for line := range strings.Lines(c.Flags) {
			f := parseFlagHelp(line)
			uses[f]++
			if uses[f] > max(1, uses[shared[f.name]]) {
				shared[f.name] = f
			}
		}
	}
	return shared
}

// withoutBareGroups drops the commands that only list their subcommands.
func withoutBareGroups(all []commandHelp) (described []commandHelp) {
	for i, c := range all {
		isGroup := i+1 < len(all) && strings.HasPrefix(all[i+1].Path, c.Path+" ")
		if !isGroup || c.Long != "" {
			described = append(described, c)
		}
	}
	return described
}

func commandReference(t *testing.T, m *markdown) {
	all := withoutBareGroups(ask(t, nil).Help)
	m.line("# Commands\n\n`--help` and `man relevo` have the same text, and more examples. The flags of [relevo](#relevo) itself apply to every command.")
	m.line("Most commands need `sudo` or a [role](../security.md).\n")
	indexed := map[string]bool{}
	for _, c := range all[1:] {
		name := strings.Fields(c.Path)[1]
		if !indexed[name] {
			m.line("[%s](#%s)", code(name), strings.ReplaceAll(c.Path, " ", "-"))
		}
		indexed[name] = true
	}
	m.line("\n## Shared flags\n\nThese meanings apply where a command shows the flag in brackets.")
	m.table("flag", "meaning")
	shared := sharedFlags(all)
	for _, name := range slices.Sorted(maps.Keys(shared)) {
		m.row(code(shared[name].syntax), shared[name].meaning)
	}
	describedAt := map[string]string{}
	for _, c := range all {
		if first := describedAt[c.Long]; first != "" && c.Long != "" {
			m.line("\n## %s\n\nThe same as %s.", c.Path, code(first))
			continue
		}
		describedAt[c.Long] = c.Path
		commandSection(m, c, shared)
	}
}

func commandSection(m *markdown, c commandHelp, shared map[string]flagHelp) {
	usage := strings.TrimSuffix(c.Usage, " [flags]")
	var flags string
	for line := range strings.Lines(c.Flags) {
		if f := parseFlagHelp(line); shared[f.name] == f {
			usage += " [" + f.name + "]"
		} else {
			flags += line
		}
	}
	if flags != "" {
		usage += " [flags]"
	}
	m.line("\n## %s\n\n```text\n%s\n\n%s", c.Path, usage, strings.TrimSpace(cmp.Or(c.Long, c.Short)))
	if flags != "" {
		m.line("\nFlags:\n%s", strings.TrimRight(flags, "\n"))
	}
	// All examples or none: alone, the elaborate one is often the dangerous one.
	if elaborateExample.MatchString(c.Example) {
		m.line("\nExamples:\n%s", strings.TrimRight(c.Example, "\n"))
	}
	m.line("```")
}

// elaborateExample matches what a command's flags do not show: a pipe, a comment, a URL, or a host with a directory or port.
var elaborateExample = regexp.MustCompile(`[|#:]`)
