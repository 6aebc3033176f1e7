// Package folder reads the directory of an application, finds its mistakes, and makes the objects that Kubernetes gets.
// It touches nothing but that directory. docs/apps-own.md has the format.
package folder

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/util/validation"
	kubeyaml "sigs.k8s.io/yaml"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/plaintext"
)

// The places of directories. An own one hides one of the catalogue with the same name.
const (
	Catalogue = "/usr/share/relevo/apps"
	Own       = "/etc/relevo/apps"
)

const (
	infoFile = "app.yaml"
	maxFile  = 256 << 10
	// MaxSize limits a directory as JSON, without its comments: it travels to the master in one call.
	MaxSize = 48 << 10
	maxName = 40
)

// Folder is an application as its directory describes it.
type Folder struct {
	Name string `json:"name"`
	Own  bool   `json:"own,omitempty"`
	api.AppInfo
	Data     steps.Layout `json:"data"`
	Level    string       `json:"level"` // of Pod Security
	LevelWhy string       `json:"level_why,omitempty"`
	Objects  []Object     `json:"objects"`
}

// ValidName reports whether an application can have a name. It becomes part of paths, labels and host names.
func ValidName(name string) bool {
	return len(name) <= maxName && len(validation.IsDNS1035Label(name)) == 0
}

// Checksum returns a hash of an application's parsed app.yaml and manifests. If it differs from the installed
// release's, an update is available.
func (f *Folder) Checksum() string {
	text, _ := json.Marshal(f) // Parsed YAML and JSON cannot fail to encode.
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:8])
}

// Shelf names the two directories with application directories: the packaged catalogue, and the owner's own.
type Shelf struct{ Catalogue, Own string }

// Names returns the names of all directories, sorted.
func (s Shelf) Names() (names []string) {
	for _, dir := range []string{s.Catalogue, s.Own} {
		entries, _ := os.ReadDir(dir) // each is optional
		for _, e := range entries {
			if info, err := os.Stat(filepath.Join(dir, e.Name())); err == nil && info.IsDir() && !strings.HasPrefix(e.Name(), ".") {
				names = append(names, e.Name())
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Find reads and validates the directory of the named application, ignoring case. A directory in s.Own takes precedence over
// the packaged catalogue's.
func (s Shelf) Find(name string) (*Folder, error) {
	names := s.Names()
	i := slices.IndexFunc(names, func(n string) bool { return strings.EqualFold(n, name) })
	switch {
	case len(names) == 0:
		return nil, errors.New("this host has no catalogue: `sudo apt install relevo-apps` brings it")
	case i < 0:
		return nil, fmt.Errorf("this host has no folder for %.50q, only for %s", name, strings.Join(names, ", "))
	}
	dir := filepath.Join(s.Own, names[i])
	_, err := os.Stat(dir)
	own := err == nil
	if !own {
		dir = filepath.Join(s.Catalogue, names[i])
	}
	source, mistakes := Read(dir)
	if len(mistakes) > 0 {
		return nil, fmt.Errorf("the folder of %s has a mistake: %s; `relevo app check %s` lists all",
			names[i], mistakes[0], dir)
	}
	source.Own = own
	return source, nil
}

// mistakes collects what is wrong, each with its place.
type mistakes []string

// add appends a formatted mistake, after the place where it was found.
func (m *mistakes) add(where, format string, args ...any) {
	*m = append(*m, where+": "+fmt.Sprintf(format, args...))
}

// addYAML adds an error of the parser, which names the line.
func (m *mistakes) addYAML(file string, err error) {
	lines := []string{strings.TrimPrefix(err.Error(), "yaml: ")}
	if typed := new(yaml.TypeError); errors.As(err, &typed) {
		lines = typed.Errors
	}
	for _, line := range lines {
		// The parser's "field X not found in type T" names a Go type, which means nothing to the user.
		if before, _, unknown := strings.Cut(line, " not found in type"); unknown {
			line = strings.Replace(before, "field ", "there is no key ", 1)
		}
		m.add(file, "%s", line)
	}
}

// Read parses and validates the application in dir: its app.yaml and manifests. It returns the Folder, or nil and a
// message for each mistake.
func Read(dir string) (*Folder, []string) {
	absolute, err := filepath.Abs(dir)
	if err == nil {
		_, err = os.ReadDir(absolute)
	}
	if err != nil {
		return nil, []string{err.Error()}
	}
	return read(strings.ToLower(filepath.Base(absolute)), os.DirFS(absolute))
}

// read parses and checks app.yaml and the manifests in a directory. It returns the directory, or else its mistakes.
func read(name string, dir fs.FS) (*Folder, []string) {
	var m mistakes
	source := &Folder{Name: name}
	if !ValidName(name) {
		m.add(name, "the name of the folder becomes a host name: up to %d letters, digits and hyphens, with a letter first", maxName)
	}
	entries, _ := fs.ReadDir(dir, ".") // then app.yaml is missing
	var places []string                // the file and line of each of source.Objects
	hasInfoFile := false
	for _, e := range entries {
		file := strings.ToLower(e.Name())
		if strings.HasPrefix(file, ".") || !slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(file)) {
			continue
		}
		text, err := readFile(dir, e.Name())
		switch {
		case err != nil:
			m.add(e.Name(), "%v", err)
		case file == infoFile || file == "app.yml":
			hasInfoFile = true
			source.readInfo(&m, e.Name(), text)
		default:
			places = append(places, source.readManifests(&m, e.Name(), text)...)
		}
	}
	if !hasInfoFile {
		m.add(infoFile, "it is missing; docs/apps-own.md has an example")
	}
	if len(m) == 0 { // else one mistake would cause others
		source.check(&m, places)
	}
	if text, _ := json.Marshal(source); len(text) > MaxSize {
		m.add(name, "its files say %d kB, and %d kB are the limit: put large files into the image",
			len(text)>>10, MaxSize>>10)
	}
	if len(m) > 0 {
		return nil, m
	}
	return source, nil
}

// readFile returns the content of a regular file of limited size, converted to UTF-8.
func readFile(dir fs.FS, name string) ([]byte, error) {
	info, err := fs.Stat(dir, name)
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, errors.New("it is not a regular file")
	case info.Size() > maxFile:
		return nil, fmt.Errorf("%w: %d kB are the limit", durable.ErrTooLarge, maxFile>>10)
	}
	text, err := fs.ReadFile(dir, name)
	text = plaintext.Decode(text)
	for i, line := range strings.Split(string(text), "\n") {
		if plaintext.IsGarbled(line) && !strings.HasPrefix(strings.TrimSpace(line), "#") {
			return nil, fmt.Errorf("line %d %s", i+1, plaintext.SaveAsUTF8)
		}
	}
	return text, err
}

// readManifests appends the YAML documents in text to f.Objects, and returns "FILE: line N" for each, for later
// messages. Parse errors are added to m.
func (f *Folder) readManifests(m *mistakes, file string, text []byte) (places []string) {
	for dec := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc yaml.Node
		err := dec.Decode(&doc)
		if err == io.EOF {
			return places
		}
		if err == nil {
			err = doc.Decode(new(any)) // finds a key that is there twice
		}
		if err != nil {
			m.addYAML(file, err)
			return places
		}
		where := fmt.Sprintf("%s: line %d", file, doc.Content[0].Line)
		var object Object
		encoded, err := yaml.Marshal(&doc)
		if err == nil { // as kubectl reads it, where "yes" is true and a date is a text
			encoded, err = kubeyaml.YAMLToJSON(encoded)
		}
		switch err = cmp.Or(err, json.Unmarshal(encoded, &object)); {
		case err != nil:
			m.add(where, "this is not a Kubernetes manifest")
		case object != nil: // An empty document is skipped.
			f.Objects = append(f.Objects, object)
			places = append(places, where)
		}
	}
}
