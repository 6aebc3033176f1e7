package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
)

// File is the text of relevo.yaml or of a drop-in. Messages call it Path.
type File struct {
	Path string
	Text []byte
}

// Files is a whole configuration: relevo.yaml, and the drop-ins that override it key by key.
type Files struct {
	Main    File
	DropIns []File   // in the order of their names; the last one wins
	Ignored []string // other visible files in the directory of the drop-ins
}

// DropInDir returns the directory with the drop-ins of the configuration file at path.
func DropInDir(path string) string { return filepath.Join(filepath.Dir(path), "relevo.d") }

// IsDropIn reports whether a file of that name is read. Editors and Ansible hide their temporary files.
func IsDropIn(name string) bool {
	extension := strings.ToLower(filepath.Ext(name))
	return (extension == ".yaml" || extension == ".yml") && !strings.HasPrefix(name, ".")
}

// ReadFiles reads the configuration file at path, and its drop-ins. The error is [fs.ErrNotExist] only if that file
// is missing.
func ReadFiles(path string) (Files, error) {
	main, err := ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Files{}, fmt.Errorf("%w; create a cluster with `relevo init`, join one with `relevo join`, or name another file", err)
	}
	if err != nil {
		return Files{}, err
	}
	return WithDropIns(main, path)
}

// ReadFile reads one file of a configuration, as far as is needed to tell that it is too large.
func ReadFile(path string) (File, error) {
	f, err := os.Open(path)
	if err != nil {
		return File{}, fmt.Errorf("read the configuration: %w", err)
	}
	defer f.Close()
	return readFrom(f, path)
}

func readFrom(r io.Reader, name string) (File, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxSize+1))
	if err != nil {
		return File{}, fmt.Errorf("read %s: %w", name, err)
	}
	return File{name, text}, nil
}

// WithDropIns returns the configuration that there would be if main were saved at path.
func WithDropIns(main File, path string) (Files, error) {
	files := Files{Main: main}
	dir := DropInDir(path)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Files{}, fmt.Errorf("read the drop-ins of the configuration: %w", err)
	}
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		switch {
		case IsDropIn(entry.Name()):
			file, err := readDropIn(path)
			if err != nil {
				return Files{}, err
			}
			files.DropIns = append(files.DropIns, file)
			if err := files.checkLimits(); err != nil {
				return Files{}, err
			}
		case !strings.HasPrefix(entry.Name(), "."):
			files.Ignored = append(files.Ignored, path)
		}
	}
	return files, nil
}

// checkLimits refuses more drop-ins than a small board can check.
func (f Files) checkLimits() error {
	size := 0
	for _, dropIn := range f.DropIns {
		size += len(dropIn.Text)
	}
	if len(f.DropIns) <= maxDropIns && size <= maxDropInBytes {
		return nil
	}
	return &Error{
		File: filepath.Dir(f.DropIns[0].Path),
		Msg:  fmt.Sprintf("at most %d drop-ins with %d KiB in all are allowed: merge them, or move some out of this directory", maxDropIns, maxDropInBytes>>10),
	}
}

func readDropIn(path string) (File, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) || (err == nil && !info.Mode().IsRegular()) {
		return File{}, &Error{File: path, Msg: "is neither a file nor a link to one: remove it"}
	}
	return ReadFile(path)
}

// Replace returns the files with dropIn in the place of the drop-in of the same name, or beside the others.
func (f Files) Replace(dropIn File) Files {
	others := slices.DeleteFunc(slices.Clone(f.DropIns), func(d File) bool { return d.Path == dropIn.Path })
	f.DropIns = append(others, dropIn)
	slices.SortFunc(f.DropIns, func(a, b File) int { return strings.Compare(a.Path, b.Path) })
	return f
}

// All returns relevo.yaml and the drop-ins in the order in which they are read.
func (f Files) All() []File { return append([]File{f.Main}, f.DropIns...) }

// Parse checks the files. It returns all mistakes together, as joined [*Error] values in the order of the files.
func (f Files) Parse() (*Config, error) { return newDecoder().load(f) }

// Preset returns what the drop-ins say of a host that has no relevo.yaml yet. Cluster and Node may be empty.
func (f Files) Preset() (*Config, error) {
	d := newDecoder()
	d.partial = true
	return d.load(f)
}

// Written returns the value of a key as the files have it, even if it has no effect yet; "" = they have none.
func (f Files) Written(key string) string {
	d := newDecoder()
	d.partial = true
	if _, err := d.decode(f, os.Hostname); err != nil || d.nodes[key] == nil {
		return ""
	}
	return d.nodes[key].Value
}

// WaitsForCandidate reports whether drop-ins have keys under `candidate:` that apply only when this host is one.
func (f Files) WaitsForCandidate() bool {
	d := newDecoder()
	d.partial = true
	c, err := d.decode(f, os.Hostname)
	return err == nil && c.Candidate == nil && d.nodes[candidatePath] != nil && !isFalse(d.nodes[candidatePath])
}

// load decodes the files, and adds what this host decides.
func (d *decoder) load(f Files) (*Config, error) {
	c, err := d.decode(f, os.Hostname)
	if err == nil {
		c.applyBoard(func() Board { return ReadBoard("/", c.ChecksPath()) })
		c.applyManifests(kubeadm.Dir)
	}
	return c, err
}

// Merged returns one relevo.yaml that has the effect of all the files, if possible with the comments of the first.
func (f Files) Merged() ([]byte, error) {
	c, settings, err := f.Settings()
	if err != nil || len(f.DropIns) == 0 {
		return f.Main.Text, err
	}
	values := map[string]any{}
	for _, s := range settings {
		if s.File != "" && s.File != f.Main.Path {
			values[s.Key] = s.Value
		}
	}
	if text, err := Edit(f.Main.Text, f.Main.Path, values); err == nil {
		if merged, err := Parse(bytes.NewReader(text), f.Main.Path); err == nil && merged.YAML() == c.YAML() {
			return text, nil
		}
	}
	return []byte(c.YAML()), nil
}
