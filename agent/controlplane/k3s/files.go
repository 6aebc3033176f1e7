package k3s

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"gopkg.in/yaml.v3"
)

const (
	maxFile  = 64 << 10 // bytes of a configuration or environment file
	maxFiles = 64       // in a directory config.yaml.d, or for one pattern
)

// readSmallFile reads a regular file up to maxFile. It does not wait for a pipe.
func readSmallFile(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
		return nil, errors.Join(errors.New("is not a regular file"), err)
	}
	text, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err == nil && len(text) > maxFile {
		err = fmt.Errorf("is larger than %d KiB", maxFile>>10)
	}
	return text, err
}

// withoutPath returns the cause of a file error. The caller names the path itself.
func withoutPath(err error) error {
	var p *fs.PathError
	if errors.As(err, &p) {
		return p.Err
	}
	return err
}

// readFiles reads the configuration file, and those in the directory beside it in the order of
// their names. A key replaces the values of earlier files, or adds to them if it ends in +.
func (s *Settings) readFiles(root, named string) error {
	if named != "" {
		s.file = named
	}
	if strings.HasPrefix(s.file, "http://") || strings.HasPrefix(s.file, "https://") {
		return fmt.Errorf("the configuration is at %s, and relevo reads only files of this host", Truncated(s.file))
	}
	paths, err := s.Files(root)
	if err != nil {
		return err
	}
	s.readsNodeFiles = slices.Contains(paths, s.file+".d"+nodeFileLink)
	var order []string
	keys := map[string][]setting{}
	for i, path := range paths {
		text, err := readSmallFile(hostPath(root, path))
		if errors.Is(err, fs.ErrNotExist) && i == 0 && (named == "" || len(paths) > 1) {
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: %w", path, withoutPath(err))
		}
		all, err := parse(path, text)
		if err != nil {
			return err
		}
		for _, e := range all {
			key, more := strings.CutSuffix(e.key, "+")
			if _, seen := keys[key]; !seen {
				order = append(order, key)
			} else if more {
				e.values = append(slices.Clip(keys[key]), e.values...)
			}
			if keys[key] = e.values; len(e.values) > maxValues {
				return fmt.Errorf("%s: %s: more than %d values", path, Truncated(key), maxValues)
			}
		}
	}
	for _, key := range order {
		for _, v := range keys[key] {
			if err := s.add(key, v.text, v.from); err != nil {
				return err
			}
		}
	}
	return nil
}

// Files returns the configuration files. The first one may be missing.
func (s *Settings) Files(root string) ([]string, error) {
	out := []string{s.file}
	list, err := os.ReadDir(hostPath(root, s.file+".d"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s.d: %w", s.file, withoutPath(err))
	}
	for _, e := range list {
		if name := strings.ToLower(e.Name()); !e.IsDir() && (strings.HasSuffix(name, ".yaml") || strings.HasSuffix(name, ".yml")) {
			out = append(out, s.file+".d/"+e.Name())
		}
	}
	if len(out) > maxFiles {
		return nil, fmt.Errorf("%s.d has more than %d files", s.file, maxFiles)
	}
	return out, nil
}

// entry is a key of a file with its values.
type entry struct {
	key    string
	values []setting
	node   *yaml.Node // of the key
}

// parse reads the text of a file. Its errors name the line and the correct form.
func parse(path string, text []byte) ([]entry, error) {
	at := func(line int, format string, args ...any) error {
		return fmt.Errorf("%s line %d: "+format, append([]any{path, line}, args...)...)
	}
	var doc yaml.Node
	if err := yaml.Unmarshal(text, &doc); err != nil {
		line, what := findMistake(text)
		if m := yamlErrorLine().FindStringSubmatch(err.Error()); what == "" {
			line, _ = strconv.Atoi(m[1])
			what = "is not YAML near this line: " + err.Error()[len(m[0]):]
			if strings.Contains(what, "anchor '") { // the parser quotes the value, which may be a secret
				what = "a value that begins with * or & needs quotes"
			}
		}
		return nil, at(max(line, 1), "%s", what)
	}
	if len(doc.Content) == 0 || doc.Content[0].Tag == "!!null" {
		return nil, nil
	}
	top := doc.Content[0]
	if top.Kind != yaml.MappingNode {
		line, what := findMistake(text)
		if what == "" {
			line, what = top.Line, "`key: value` is needed here"
		}
		return nil, at(line, "%s", what)
	}
	var out []entry
	for i := 0; i+1 < len(top.Content); i += 2 {
		k, v := top.Content[i], top.Content[i+1]
		e := entry{key: scalarText(k), node: k}
		if k.Kind != yaml.ScalarNode || k.Tag == "!!merge" {
			return nil, at(k.Line, "relevo cannot read this key: write `key: value`")
		}
		if bare := strings.TrimLeft(e.key, "-"); bare != e.key {
			return nil, at(k.Line, "%s: write the key without the dashes: %s", Truncated(e.key), Truncated(bare))
		}
		if v.Kind == yaml.AliasNode {
			v = v.Alias
		}
		items := []*yaml.Node{v}
		if v.Kind == yaml.SequenceNode {
			items = v.Content
		}
		for _, n := range items {
			if n.Kind == yaml.AliasNode {
				n = n.Alias
			}
			if n.Kind != yaml.ScalarNode {
				return nil, at(k.Line, "%s: a text or a list of texts is needed here", Truncated(e.key))
			}
			e.values = append(e.values, setting{text: scalarText(n), from: fmt.Sprintf("%s line %d", path, n.Line)})
		}
		out = append(out, e)
	}
	return out, nil
}

var decimal = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?$`)
})

// scalarText returns a scalar as k3s passes it on. k3s reads it as YAML 1.1, where no and off
// are false and 0644 is 420, and then writes the result.
func scalarText(n *yaml.Node) string {
	text := strings.TrimSpace(n.Value)
	if n.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle) != 0 || n.Style&yaml.TaggedStyle != 0 && n.Tag == "!!str" {
		return text
	}
	switch text {
	case "~", "null", "Null", "NULL":
		return ""
	case "y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON":
		return "true"
	case "n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF":
		return "false"
	}
	if text == "" || !strings.ContainsRune("+-.0123456789", rune(text[0])) {
		return text
	}
	digits := strings.ReplaceAll(text, "_", "")
	if i, err := strconv.ParseInt(digits, 0, 64); err == nil {
		return strconv.FormatInt(i, 10)
	}
	if u, err := strconv.ParseUint(digits, 0, 64); err == nil {
		return strconv.FormatUint(u, 10)
	}
	if decimal().MatchString(digits) {
		if f, err := strconv.ParseFloat(digits, 64); err == nil {
			return fmt.Sprint(f)
		}
	}
	return text
}

var yamlErrorLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?:yaml: )?(?:line (\d+): )?`) })
