package cloudy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/durable"
)

// Store saves the services that are published through the stand-in.
type Store interface {
	// Publish adds a service of this host. It replaces one of the same type and port.
	Publish(context.Context, Entry) error
	// Unpublish removes the published services of a type, all of them if port is 0, and returns
	// their number. It does not touch services from other sources.
	Unpublish(ctx context.Context, kind string, port int) (int, error)
}

// Lister returns the services that the stand-in searches: ours, and those of Cloudy as from
// [Bridge.Entries].
type Lister interface {
	Entries(context.Context) ([]Entry, error)
}

// FileStore is a Store that writes one file for each service, avahi-ps-TYPE-PORT.yaml, into the
// folder from which the agent reads services. It replaces files atomically, and only if they
// change. As a Lister it only returns the services in these files.
type FileStore struct {
	Dir string
}

// DefaultServicesDir is the directory from which the agent reads services.
const DefaultServicesDir = "/etc/relevo/services.d"

const (
	maxFiles    = 200      // number of files that the stand-in may create
	maxFile     = 16 << 10 // bytes
	storePrefix = "avahi-ps-"
)

// serviceFile is the YAML form of a service.
type serviceFile struct {
	Name        string   `yaml:"name"`
	Type        string   `yaml:"type"`
	Port        int      `yaml:"port"`
	Description string   `yaml:"description,omitempty"`
	TXT         []string `yaml:"txt,omitempty"`
	Cloudy      bool     `yaml:"cloudy"` // the community may see it, because it was published there
}

var fileName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^` + storePrefix + `([A-Za-z0-9-]+)-([0-9]{1,5})\.yaml$`)
})

func (s FileStore) Publish(_ context.Context, e Entry) error {
	text, err := yaml.Marshal(serviceFile{e.Name, e.Type, e.Port, e.Description, e.TXT, true})
	if err != nil {
		return err
	}
	kind := bareType(e.Type)
	text = append(fmt.Appendf(nil, "# Written by avahi-ps; `avahi-ps unpublish %s %d` removes it.\n", kind, e.Port), text...)
	path := filepath.Join(s.Dir, fmt.Sprintf("%s%s-%d.yaml", storePrefix, kind, e.Port))
	if !fileName().MatchString(filepath.Base(path)) {
		return fmt.Errorf("type %q and port %d cannot be part of a file name", e.Type, e.Port)
	}
	if before, err := durable.ReadBounded(path, maxFile); err == nil && bytes.Equal(before, text) {
		return nil
	}
	names, err := s.fileNames()
	if err != nil {
		return err
	}
	if len(names) >= maxFiles && !slices.Contains(names, filepath.Base(path)) {
		return fmt.Errorf("%s already has %d services of avahi-ps: remove some with `avahi-ps unpublish`", s.Dir, len(names))
	}
	if err := os.MkdirAll(s.Dir, 0o755); err != nil {
		return err
	}
	return durable.Replace(path, text, 0o644)
}

func (s FileStore) Unpublish(_ context.Context, kind string, port int) (n int, err error) {
	names, err := s.fileNames()
	if err != nil {
		return 0, err
	}
	for _, name := range names {
		m := fileName().FindStringSubmatch(name)
		if m[1] != bareType(kind) || port != 0 && m[2] != fmt.Sprint(port) {
			continue
		}
		if err := os.Remove(filepath.Join(s.Dir, name)); err == nil {
			n++
		} else if !errors.Is(err, fs.ErrNotExist) {
			return n, err
		}
	}
	return n, nil
}

// Entries implements Lister. It returns the readable services even if some files have errors.
func (s FileStore) Entries(context.Context) ([]Entry, error) {
	names, err := s.fileNames()
	if err != nil {
		return nil, err
	}
	var list []Entry
	var faults []error
	for _, name := range names {
		path := filepath.Join(s.Dir, name)
		text, err := durable.ReadBounded(path, maxFile)
		if errors.Is(err, fs.ErrNotExist) {
			continue // removed in the meantime
		}
		var f serviceFile
		if err == nil {
			if err = yaml.Unmarshal(text, &f); err != nil {
				err = fmt.Errorf("read %s: %w", path, err)
			}
		}
		if err == nil && (f.Port < 1 || f.Port > 65535) {
			err = fmt.Errorf("read %s: port %d: 1 to 65535 is allowed", path, f.Port)
		}
		if err != nil {
			faults = append(faults, err)
			continue
		}
		e := Entry{Name: sanitizeForeign(f.Name, maxName), Type: dnsType(f.Type), Description: sanitizeForeign(f.Description, maxText), Port: f.Port, TXT: f.TXT, Origin: "file"}
		if st, err := os.Stat(path); err == nil {
			e.Since = st.ModTime()
		}
		list = append(list, e)
	}
	return list, errors.Join(faults...)
}

// fileNames returns the sorted names of our files; none if the directory does not exist.
func (s FileStore) fileNames() ([]string, error) {
	all, err := os.ReadDir(s.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var names []string
	for _, d := range all {
		if fileName().MatchString(d.Name()) {
			names = append(names, d.Name())
		}
	}
	return names, nil
}
