package k3s

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Plan lists the changes to the files of a host after which the k3s server and the k3s agent each read
// only their own settings.
type Plan struct {
	Files  map[string][]byte // the new contents, by path
	Links  map[string]string // the targets of symbolic links, by path
	Moved  []string          // the settings that made `k3s agent` exit, with their old place
	Added  []string          // the new lines, with their file
	Reload bool              // systemd must read its units again

	envFile string // the one of Files that only gets more lines; a copy of it would keep its token after an uninstall
}

// Empty reports whether nothing has to change.
func (p Plan) Empty() bool { return len(p.Files) == 0 }

// FlagValue is a value that a flag should have.
type FlagValue struct{ Flag, Value string }

// nodeFileLink is the name of a link to config.yaml in the .d directory of the server's own file. Through it the server
// still reads the settings of the node.
const nodeFileLink = "/0-config.yaml"

// Separate plans to move the k3s server's settings from config.yaml, where they would make the k3s agent exit, into a
// file that only the server reads. It also plans to add the wanted values. All comments and all other lines stay.
//
// unit is the unit of the server, and server holds its present settings. If server is nil, this host has no server, and
// the server's settings are dropped. An error tells why a person has to make the change by hand.
func Separate(root, unit string, server *Settings, wanted ...FlagValue) (Plan, error) {
	p := Plan{Files: map[string][]byte{}}
	serverText, links, err := p.removeSettings(root, func(flag string) bool { return flagKinds[flag]&serverOnly != 0 })
	if err != nil {
		return p, err
	}
	if server == nil {
		for _, want := range wanted {
			if flagKinds[want.Flag]&serverOnly == 0 {
				err = errors.Join(err, p.addForNode(root, want))
			}
		}
		return p, err
	}
	file := ServerFile
	hasOwnFile := server.file != ConfigFile
	if hasOwnFile { // this server never read the settings that were taken from config.yaml, so it does not get them
		file = server.file
		if serverText, err = readSmallFile(hostPath(root, file)); err != nil {
			return p, fmt.Errorf("%s: %w", file, withoutPath(err))
		}
	}
	textBefore := serverText
	for _, want := range wanted {
		if isVariable(want.Flag) {
			if err := p.addVariable(root, server, want); err != nil {
				return p, err
			}
			continue
		}
		isNodeFlag := flagKinds[want.Flag]&serverOnly == 0
		if isNodeFlag {
			if err := p.addForNode(root, want); err != nil {
				return p, err
			}
		}
		if isNodeFlag && (!hasOwnFile || server.readsNodeFiles) {
			continue // the server reads the node's file, too
		}
		if serverText, err = p.addForServer(file, serverText, server, want); err != nil {
			return p, err
		}
	}
	if bytes.Equal(textBefore, serverText) && (hasOwnFile || len(serverText) == 0) {
		return p, nil
	}
	if hasOwnFile {
		p.Files[file] = serverText
		return p, nil
	}
	err = p.createServerFile(root, unit, server, serverText, links)
	return p, err
}

// createServerFile plans [ServerFile] with the given settings for a server that has read config.yaml so far. It adds the
// drop-in that makes the server's unit read the new file, and the links through which the server still reads the old
// ones.
func (p *Plan) createServerFile(root, unit string, server *Settings, text []byte, links map[string]string) error {
	p.Files[ServerFile] = append([]byte("# What only k3s's server is told. `k3s agent` would end on it in config.yaml, which the\n# server reads as well: there is a link to it in the folder beside.\n"), text...)
	present, _ := readSmallFile(hostPath(root, ServerFile)) // an interrupted run has left the same text
	if _, err := os.Lstat(hostPath(root, ServerFile)); !errors.Is(err, fs.ErrNotExist) && !bytes.Equal(present, p.Files[ServerFile]) {
		return fmt.Errorf("%s is there already, and %s does not read it", ServerFile, unit)
	}
	if v := server.env[configVariable]; v.text != "" {
		return fmt.Errorf("%s names %s for the server, which the agent reads, too", v.from, v.text)
	}
	if _, err := os.Lstat(hostPath(root, ConfigFile)); err != nil && p.Files[ConfigFile] == nil {
		p.Files[ConfigFile] = []byte("# What k3s is told on this node, as server and as agent.\n") // the server exits if the link leads to nothing
	}
	p.Links = links
	p.Files["/etc/systemd/system/"+unit+".d/40-config.conf"] = []byte("[Service]\nEnvironment=" + configVariable + "=" + ServerFile + "\n")
	p.Reload = true
	return nil
}

// PlanRemoval plans to remove the given flags from config.yaml and its drop-ins, which the k3s agent reads.
func PlanRemoval(root string, flags ...string) (Plan, error) {
	p := Plan{Files: map[string][]byte{}}
	_, _, err := p.removeSettings(root, func(flag string) bool { return slices.Contains(flags, flag) })
	return p, err
}

// removeSettings plans to remove the flags that pick selects from config.yaml and its drop-ins. It returns the removed
// lines. It also returns the symbolic links (path to target) for server.yaml.d, through which a k3s server with that
// configuration file would still read the rest of those files.
func (p *Plan) removeSettings(root string, pick func(flag string) bool) (removed []byte, links map[string]string, err error) {
	paths, err := (&Settings{file: ConfigFile}).Files(root)
	if err != nil {
		return nil, nil, err
	}
	links = map[string]string{ServerFile + ".d" + nodeFileLink: "../config.yaml"}
	for i, path := range paths {
		text, err := readSmallFile(hostPath(root, path))
		if errors.Is(err, fs.ErrNotExist) && i == 0 {
			continue
		}
		if err != nil {
			return nil, nil, fmt.Errorf("%s: %w", path, withoutPath(err))
		}
		if i > 0 {
			links[ServerFile+".d/"+filepath.Base(path)] = "../config.yaml.d/" + filepath.Base(path)
		}
		kept, taken, moved, err := extractKeys(path, text, pick)
		if err != nil {
			return nil, nil, err
		}
		if len(moved) > 0 {
			p.Files[path] = kept
			p.Moved = append(p.Moved, moved...)
			removed = append(removed, taken...)
		}
	}
	return removed, links, nil
}

// addForNode plans to append a value to config.yaml, which both the k3s server and the k3s agent read, unless that file
// has the flag already.
func (p *Plan) addForNode(root string, want FlagValue) error {
	text, planned := p.Files[ConfigFile]
	if !planned {
		var err error
		if text, err = readSmallFile(hostPath(root, ConfigFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s: %w", ConfigFile, withoutPath(err))
		}
	}
	entries, err := parseConfig(ConfigFile, text)
	if err != nil || slices.ContainsFunc(entries, func(e entry) bool { return flagOf(e.key) == want.Flag }) {
		return err
	}
	line := want.Flag + ": " + want.Value
	p.noteAdded(line, ConfigFile)
	p.Files[ConfigFile] = append(withNewline(text), line+"\n"...)
	return nil
}

// addForServer returns the text of the server's file with the wanted value, or unchanged if the server has that value
// already. A value of a list is added to the present ones, and any other replaces the present line. It fails if the
// unit's arguments set another value, since they override every file.
func (p *Plan) addForServer(file string, text []byte, server *Settings, want FlagValue) ([]byte, error) {
	line := want.Flag + ": " + want.Value
	if flagKinds[want.Flag]&list != 0 {
		if slices.Contains(server.All(want.Flag), want.Value) {
			return text, nil
		}
		line = want.Flag + ": [" + want.Value + "]"
		if entries, err := parseConfig(file, text); err != nil {
			return nil, err
		} else if slices.ContainsFunc(entries, func(e entry) bool { return flagOf(e.key) == want.Flag }) {
			line = want.Flag + "+: [" + want.Value + "]"
		}
	} else {
		if server.Get(want.Flag) == want.Value {
			return text, nil
		}
		if from := server.From(want.Flag); from == unitArguments {
			return nil, fmt.Errorf("%s say --%s=%s, and win over every file", from, want.Flag, Truncated(server.Get(want.Flag)))
		}
		var err error
		if text, _, _, err = extractKeys(file, text, func(flag string) bool { return flag == want.Flag }); err != nil {
			return nil, err
		}
	}
	p.noteAdded(line, file)
	return append(withNewline(text), line+"\n"...), nil
}

func (p *Plan) noteAdded(line, file string) { p.Added = append(p.Added, line+" ("+file+")") }

// withNewline returns the text with a newline at its end.
func withNewline(text []byte) []byte {
	if len(text) > 0 && text[len(text)-1] != '\n' {
		return append(slices.Clip(text), '\n')
	}
	return slices.Clip(text)
}

// extractKeys splits the text of a file into the keys that pick selects, each with the comment directly above it, and
// the rest. moved lists the selected keys as "flag (file line N)". It works on lines, to keep the formatting, and fails
// if the file cannot be split that way, for example with several keys on a line.
func extractKeys(path string, text []byte, pick func(flag string) bool) (kept, taken []byte, moved []string, err error) {
	entries, err := parseConfig(path, text)
	if err != nil {
		return nil, nil, nil, err
	}
	errCannotSplit := fmt.Errorf("%s is written in a way that relevo cannot take apart", path)
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	lines := bytes.SplitAfter(withNewline(text), []byte("\n"))
	isComment := func(i int) bool { return bytes.HasPrefix(bytes.TrimSpace(lines[i]), []byte("#")) }
	isEmpty := func(i int) bool { return len(bytes.TrimSpace(lines[i])) == 0 }
	takenLines := map[int]bool{}
	for i, e := range entries {
		flag := flagOf(e.key)
		if !pick(flag) {
			continue
		}
		begin := e.node.Line - 1
		end := len(lines)
		if i+1 < len(entries) {
			end = entries[i+1].node.Line - 1
		}
		sharesLine := i > 0 && entries[i-1].node.Line == e.node.Line
		if begin >= end || end > len(lines) || sharesLine {
			return nil, nil, nil, errCannotSplit
		}
		for n := begin + 1; n < end; n++ { // k3s reads only the first document
			if bytes.HasPrefix(lines[n], []byte("---")) || bytes.HasPrefix(lines[n], []byte("...")) {
				end = n
			}
		}
		for end > begin+1 && (isEmpty(end-1) || isComment(end-1)) {
			end--
		}
		commentStart := begin
		for commentStart > 0 && isComment(commentStart-1) {
			commentStart--
		}
		if commentStart > 0 { // otherwise the comment is the head of the file
			begin = commentStart
		}
		for n := begin; n < end; n++ {
			takenLines[n] = true
		}
		moved = append(moved, fmt.Sprintf("%s (%s line %d)", flag, path, e.node.Line))
	}
	for i, line := range lines {
		if takenLines[i] {
			taken = append(taken, line...)
		} else {
			kept = append(kept, line...)
		}
	}
	return kept, taken, moved, checkSplit(path, entries, kept, taken, pick, errCannotSplit)
}

// checkSplit verifies that extractKeys has split a configuration file correctly. Both texts must be valid, taken must
// have exactly those settings of original that pick selects, and kept all the others. Otherwise it returns
// errCannotSplit.
func checkSplit(path string, original []entry, kept, taken []byte, pick func(string) bool, errCannotSplit error) error {
	keptEntries, keptErr := parseConfig(path, kept)
	takenEntries, takenErr := parseConfig(path, taken)
	if keptErr != nil || takenErr != nil {
		return errCannotSplit
	}
	values := func(entries []entry, picked bool) (out []string) {
		for _, e := range entries {
			if pick(flagOf(e.key)) == picked {
				for _, v := range e.values {
					out = append(out, e.key+"="+v.text)
				}
			}
		}
		return out
	}
	const picked = true
	sameKept := slices.Equal(values(original, !picked), values(keptEntries, !picked))
	sameTaken := slices.Equal(values(original, picked), values(takenEntries, picked))
	if !sameKept || !sameTaken || len(keptEntries)+len(takenEntries) != len(original) {
		return errCannotSplit
	}
	return nil
}

// flagOf returns the long name of the flag that a key of k3s's configuration file stands for. A trailing + on the key,
// which appends to a list, is dropped.
func flagOf(key string) string {
	flag := strings.TrimSuffix(key, "+")
	return cmp.Or(shortNames[flag], flag)
}

// Paths returns the files to write, in order. config.yaml and its drop-ins, which lose settings, come last, so that an
// interruption loses none.
func (p Plan) Paths() []string {
	out := slices.Sorted(maps.Keys(p.Files))
	slices.SortStableFunc(out, func(a, b string) int { return writeOrder(a) - writeOrder(b) })
	return out
}

// writeOrder is the sort key of [Plan.Paths]: 1 for config.yaml and its drop-ins, else 0.
func writeOrder(path string) int {
	if strings.HasPrefix(path, ConfigFile) {
		return 1
	}
	return 0
}
