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

// Plan lists the changes to the files of a host after which the server and the agent each read
// only their own settings.
type Plan struct {
	Files  map[string][]byte // the new contents, by path
	Links  map[string]string // the targets of symbolic links, by path
	Moved  []string          // the settings that made `k3s agent` exit, with their old place
	Added  []string          // the new lines, with their file
	Reload bool              // systemd must read its units again
}

// Empty reports whether nothing has to change.
func (p Plan) Empty() bool { return len(p.Files) == 0 }

// FlagValue is a value that a flag should have.
type FlagValue struct{ Flag, Value string }

// nodeFileLink is a link in the directory beside the server's own file. Through it the server
// still reads the settings of the node.
const nodeFileLink = "/0-config.yaml"

// Separate plans to move the server's settings out of config.yaml, and to set what wishes asks
// for. All comments and all other lines stay.
//
// unit is the unit of the server, and srv holds its present settings. With srv nil this host
// has no server, and settings of the server are dropped. An error tells why a person has to do
// it by hand.
func Separate(root, unit string, srv *Settings, wishes ...FlagValue) (Plan, error) {
	p := Plan{Files: map[string][]byte{}}
	theirs, links, err := p.takeSettings(root, func(flag string) bool { return flagKinds[flag]&serverOnly != 0 })
	if err != nil {
		return p, err
	}
	if srv == nil {
		for _, w := range wishes {
			if flagKinds[w.Flag]&serverOnly == 0 {
				err = errors.Join(err, p.addForNode(root, w))
			}
		}
		return p, err
	}
	file, alone := ServerFile, srv.file != ConfigFile
	if alone { // this server never read config.yaml
		file = srv.file
		if theirs, err = readSmallFile(hostPath(root, file)); err != nil {
			return p, fmt.Errorf("%s: %w", file, withoutPath(err))
		}
	}
	had := theirs
	for _, w := range wishes {
		ofNode := flagKinds[w.Flag]&serverOnly == 0
		if ofNode {
			if err := p.addForNode(root, w); err != nil {
				return p, err
			}
		}
		if ofNode && (!alone || srv.readsNodeFiles) {
			continue // the server reads the node's file, too
		}
		if theirs, err = p.addForServer(file, theirs, srv, w); err != nil {
			return p, err
		}
	}
	if bytes.Equal(had, theirs) && (alone || len(theirs) == 0) {
		return p, nil
	}
	p.Files[file] = theirs
	if alone {
		return p, nil
	}
	p.Files[file] = append([]byte("# What only k3s's server is told. `k3s agent` would end on it in config.yaml, which the\n# server reads as well: there is a link to it in the folder beside.\n"), theirs...)
	present, _ := readSmallFile(hostPath(root, file)) // a run that was cut off has left the same text
	if _, err := os.Lstat(hostPath(root, file)); !errors.Is(err, fs.ErrNotExist) && !bytes.Equal(present, p.Files[file]) {
		return p, fmt.Errorf("%s is there already, and %s does not read it", file, unit)
	}
	if v := srv.env[configVariable]; v.text != "" {
		return p, fmt.Errorf("%s names %s for the server, which the agent reads, too", v.from, v.text)
	}
	if _, err := os.Lstat(hostPath(root, ConfigFile)); err != nil && p.Files[ConfigFile] == nil {
		p.Files[ConfigFile] = []byte("# What k3s is told on this node, as server and as agent.\n") // the server exits if the link leads to nothing
	}
	p.Links = links
	p.Files["/etc/systemd/system/"+unit+".d/40-config.conf"] = []byte("[Service]\nEnvironment=" + configVariable + "=" + file + "\n")
	p.Reload = true
	return p, nil
}

// Without plans to take settings out of the files that the agent reads.
func Without(root string, flags ...string) (Plan, error) {
	p := Plan{Files: map[string][]byte{}}
	_, _, err := p.takeSettings(root, func(flag string) bool { return slices.Contains(flags, flag) })
	return p, err
}

// takeSettings removes settings from the files that the agent reads. It
// returns them, and the links through which a server with its own file still reads the rest.
func (p *Plan) takeSettings(root string, pick func(flag string) bool) (theirs []byte, links map[string]string, err error) {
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
			p.Files[path], p.Moved = kept, append(p.Moved, moved...)
			theirs = append(theirs, taken...)
		}
	}
	return theirs, links, nil
}

// addForNode adds a line to config.yaml, unless the key is there.
func (p *Plan) addForNode(root string, w FlagValue) error {
	text, changed := p.Files[ConfigFile]
	if !changed {
		var err error
		if text, err = readSmallFile(hostPath(root, ConfigFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s: %w", ConfigFile, withoutPath(err))
		}
	}
	all, err := parse(ConfigFile, text)
	if err != nil || slices.ContainsFunc(all, func(e entry) bool { return flagOf(e.key) == w.Flag }) {
		return err
	}
	line := w.Flag + ": " + w.Value
	p.noteAdded(line, ConfigFile)
	p.Files[ConfigFile] = append(withNewline(text), line+"\n"...)
	return nil
}

// addForServer adds a wish to the text of the server's file, unless it is fulfilled.
func (p *Plan) addForServer(file string, text []byte, srv *Settings, w FlagValue) ([]byte, error) {
	line := w.Flag + ": " + w.Value
	if flagKinds[w.Flag]&list != 0 {
		if slices.Contains(srv.All(w.Flag), w.Value) {
			return text, nil
		}
		line = w.Flag + ": [" + w.Value + "]"
		if all, err := parse(file, text); err != nil {
			return nil, err
		} else if slices.ContainsFunc(all, func(e entry) bool { return flagOf(e.key) == w.Flag }) {
			line = w.Flag + "+: [" + w.Value + "]"
		}
	} else {
		if srv.Get(w.Flag) == w.Value {
			return text, nil
		}
		if from := srv.From(w.Flag); from == unitArguments {
			return nil, fmt.Errorf("%s say --%s=%s, and win over every file", from, w.Flag, Truncated(srv.Get(w.Flag)))
		}
		var err error
		if text, _, _, err = extractKeys(file, text, func(flag string) bool { return flag == w.Flag }); err != nil {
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

// extractKeys takes keys out of the text of a file, with the comments directly above them.
// moved has their names and places.
func extractKeys(path string, text []byte, pick func(flag string) bool) (kept, taken []byte, moved []string, err error) {
	all, err := parse(path, text)
	if err != nil {
		return nil, nil, nil, err
	}
	byHand := fmt.Errorf("%s is written in a way that relevo cannot take apart", path)
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	lines := bytes.SplitAfter(withNewline(text), []byte("\n"))
	comment := func(i int) bool { return bytes.HasPrefix(bytes.TrimSpace(lines[i]), []byte("#")) }
	empty := func(i int) bool { return len(bytes.TrimSpace(lines[i])) == 0 }
	out := map[int]bool{}
	for i, e := range all {
		flag := flagOf(e.key)
		if !pick(flag) {
			continue
		}
		begin, end := e.node.Line-1, len(lines)
		if i+1 < len(all) {
			end = all[i+1].node.Line - 1
		}
		if begin >= end || end > len(lines) || i > 0 && all[i-1].node.Line == e.node.Line {
			return nil, nil, nil, byHand
		}
		for n := begin + 1; n < end; n++ { // k3s reads only the first document
			if bytes.HasPrefix(lines[n], []byte("---")) || bytes.HasPrefix(lines[n], []byte("...")) {
				end = n
			}
		}
		for end > begin+1 && (empty(end-1) || comment(end-1)) {
			end--
		}
		above := begin
		for above > 0 && comment(above-1) {
			above--
		}
		if above > 0 { // otherwise the comment is the head of the file
			begin = above
		}
		for n := begin; n < end; n++ {
			out[n] = true
		}
		moved = append(moved, fmt.Sprintf("%s (%s line %d)", flag, path, e.node.Line))
	}
	for i, line := range lines {
		if out[i] {
			taken = append(taken, line...)
		} else {
			kept = append(kept, line...)
		}
	}
	return kept, taken, moved, checkSplit(path, all, kept, taken, pick, byHand)
}

// checkSplit makes sure that the two parts have the same settings as the whole.
func checkSplit(path string, all []entry, kept, taken []byte, pick func(string) bool, otherwise error) error {
	a, err1 := parse(path, kept)
	b, err2 := parse(path, taken)
	if err1 != nil || err2 != nil {
		return otherwise
	}
	says := func(all []entry, theirs bool) (out []string) {
		for _, e := range all {
			if pick(flagOf(e.key)) == theirs {
				for _, v := range e.values {
					out = append(out, e.key+"="+v.text)
				}
			}
		}
		return out
	}
	if !slices.Equal(says(all, false), says(a, false)) || !slices.Equal(says(all, true), says(b, true)) || len(a)+len(b) != len(all) {
		return otherwise
	}
	return nil
}

// flagOf returns the flag that a key of a file stands for.
func flagOf(key string) string {
	flag := strings.TrimSuffix(key, "+")
	return cmp.Or(shortNames[flag], flag)
}

// Paths returns the files to write, in order. Those that lose settings come last.
func (p Plan) Paths() []string {
	out := slices.Sorted(maps.Keys(p.Files))
	slices.SortStableFunc(out, func(a, b string) int { return writeOrder(a) - writeOrder(b) })
	return out
}

func writeOrder(path string) int {
	if strings.HasPrefix(path, ConfigFile) {
		return 1
	}
	return 0
}
