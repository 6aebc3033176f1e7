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

	"go.yaml.in/yaml/v3"
)

const (
	maxFileSize = 64 << 10 // bytes of a configuration or environment file
	maxFiles    = 64       // in a directory config.yaml.d, or for one pattern
)

// readSmallFile reads a regular file of at most maxFileSize bytes. It does not block if the path is a named pipe.
func readSmallFile(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
		return nil, errors.Join(errors.New("is not a regular file"), err)
	}
	text, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	if err == nil && len(text) > maxFileSize {
		err = fmt.Errorf("is larger than %d KiB", maxFileSize>>10)
	}
	return text, err
}

// withoutPath returns the cause of a file error. The caller names the path itself.
func withoutPath(err error) error {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		return p.Err
	}
	return err
}

// readFiles reads the configuration file, and then the files in its .d directory in the order of their names. A key
// replaces the values of earlier files, or adds to them if it ends in +. namedFile is the file that the unit names; ""
// = the default.
func (s *Settings) readFiles(root, namedFile string) error {
	if namedFile != "" {
		s.file = namedFile
	}
	if strings.HasPrefix(s.file, "http://") || strings.HasPrefix(s.file, "https://") {
		return fmt.Errorf("the configuration is at %s, and relevo reads only files of this host", Truncated(s.file))
	}
	paths, err := s.Files(root)
	if err != nil {
		return err
	}
	s.readsNodeFiles = slices.Contains(paths, s.file+".d"+nodeFileLink)
	var keyOrder []string
	valuesByKey := map[string][]setting{}
	for i, path := range paths {
		text, err := readSmallFile(hostPath(root, path))
		mayBeMissing := i == 0 && (namedFile == "" || len(paths) > 1) // k3s accepts a missing main file if it is the default one, or has drop-ins
		if errors.Is(err, fs.ErrNotExist) && mayBeMissing {
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: %w", path, withoutPath(err))
		}
		entries, err := parseConfig(path, text)
		if err != nil {
			return err
		}
		for _, e := range entries {
			key, appends := strings.CutSuffix(e.key, "+")
			if _, seen := valuesByKey[key]; !seen {
				keyOrder = append(keyOrder, key)
			} else if appends {
				e.values = append(slices.Clip(valuesByKey[key]), e.values...)
			}
			valuesByKey[key] = e.values
			if len(e.values) > maxValues {
				return fmt.Errorf("%s: %s: more than %d values", path, Truncated(key), maxValues)
			}
		}
	}
	for _, key := range keyOrder {
		for _, v := range valuesByKey[key] {
			if err := s.add(key, v.text, v.from); err != nil {
				return err
			}
		}
	}
	return nil
}

// Files returns the paths of the configuration files in the order in which k3s reads them: the main file, which may be
// missing, and the YAML files in its .d directory.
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

// parseConfig parses a configuration file of k3s into its entries. An error names the line and the correct form.
func parseConfig(path string, text []byte) ([]entry, error) {
	errorAt := func(line int, format string, args ...any) error {
		return fmt.Errorf("%s line %d: "+format, append([]any{path, line}, args...)...)
	}
	var doc yaml.Node
	if err := yaml.Unmarshal(text, &doc); err != nil {
		line, what := findMistake(text)
		if match := yamlErrorLine().FindStringSubmatch(err.Error()); what == "" {
			line, _ = strconv.Atoi(match[1])
			what = "is not YAML near this line: " + err.Error()[len(match[0]):]
			if strings.Contains(what, "anchor '") { // the parser quotes the value, which may be a secret
				what = "a value that begins with * or & needs quotes"
			}
		}
		return nil, errorAt(max(line, 1), "%s", what)
	}
	if len(doc.Content) == 0 || doc.Content[0].Tag == "!!null" {
		return nil, nil
	}
	top := doc.Content[0]
	if top.Kind != yaml.MappingNode {
		line, what := findMistake(text)
		if what == "" {
			line = top.Line
			what = "`key: value` is needed here"
		}
		return nil, errorAt(line, "%s", what)
	}
	var out []entry
	for i := 0; i+1 < len(top.Content); i += 2 {
		key := top.Content[i]
		value := top.Content[i+1]
		e := entry{key: scalarText(key), node: key}
		if key.Kind != yaml.ScalarNode || key.Tag == "!!merge" {
			return nil, errorAt(key.Line, "relevo cannot read this key: write `key: value`")
		}
		if bare := strings.TrimLeft(e.key, "-"); bare != e.key {
			return nil, errorAt(key.Line, "%s: write the key without the dashes: %s", Truncated(e.key), Truncated(bare))
		}
		if value.Kind == yaml.AliasNode {
			value = value.Alias
		}
		items := []*yaml.Node{value}
		if value.Kind == yaml.SequenceNode {
			items = value.Content
		}
		for _, item := range items {
			if item.Kind == yaml.AliasNode {
				item = item.Alias
			}
			if item.Kind != yaml.ScalarNode {
				return nil, errorAt(key.Line, "%s: a text or a list of texts is needed here", Truncated(e.key))
			}
			e.values = append(e.values, setting{text: scalarText(item), from: fmt.Sprintf("%s line %d", path, item.Line)})
		}
		out = append(out, e)
	}
	return out, nil
}

var decimalPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?$`)
})

// scalarText returns a YAML scalar as the text that k3s passes to the flag. k3s reads the scalar as YAML 1.1, where no
// and off are false and 0644 is 420, and prints the result.
func scalarText(n *yaml.Node) string {
	text := strings.TrimSpace(n.Value)
	quotedOrBlock := n.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle) != 0
	taggedAsString := n.Style&yaml.TaggedStyle != 0 && n.Tag == "!!str"
	if quotedOrBlock || taggedAsString {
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
	if decimalPattern().MatchString(digits) {
		if f, err := strconv.ParseFloat(digits, 64); err == nil {
			return fmt.Sprint(f)
		}
	}
	return text
}

var yamlErrorLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?:yaml: )?(?:line (\d+): )?`) })
