package hosts

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"debug/elf"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
)

// image is a container image that runs one binary of this machine.
type image struct {
	refs   []string
	name   string // of the binary in the image
	binary string
}

// layer returns the files of the image. Some binaries of conda-forge need the system's dynamic linker to start, although
// they use no library.
func (i image) layer() ([]byte, error) {
	f, err := elf.Open(i.binary)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	paths := map[string]string{i.name: i.binary}
	if section := f.Section(".interp"); section != nil {
		path, err := section.Data()
		if err != nil {
			return nil, err
		}
		linker := strings.TrimRight(string(path), "\x00")
		paths[linker[1:]] = linker
	}
	// Section 0 is reserved. In conda-forge's Go binaries an added program header lies over it, and makes it look like
	// the dynamic section.
	if len(f.Sections) > 0 {
		f.Sections[0].Type = elf.SHT_NULL
	}
	libraries, err := f.ImportedLibraries()
	if err != nil {
		return nil, fmt.Errorf("list the libraries of %s: %w", i.binary, err)
	}
	for _, name := range libraries {
		paths["lib/"+name] = "/lib/x86_64-linux-gnu/" + name
	}
	var files []any
	for _, name := range slices.Sorted(maps.Keys(paths)) {
		content, err := os.ReadFile(paths[name])
		if err != nil {
			return nil, err
		}
		files = append(files, name, content)
	}
	return tarOf(files...)
}

// imageArchive returns images in the format of `docker save`.
func imageArchive(images ...image) ([]byte, error) {
	var files, entries []any
	for _, i := range images {
		layer, err := i.layer()
		if err != nil {
			return nil, fmt.Errorf("make the image of %s: %w", i.name, err)
		}
		config, err := json.Marshal(map[string]any{
			"architecture": "amd64", "os": "linux", "config": map[string]any{"Entrypoint": []string{"/" + i.name}, "Env": []string{"PATH=/"}},
			"rootfs": map[string]any{"type": "layers", "diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))}},
		})
		if err != nil {
			return nil, err
		}
		files = append(files, i.name+".tar", layer, i.name+".json", config)
		entries = append(entries, map[string]any{"Config": i.name + ".json", "RepoTags": i.refs, "Layers": []string{i.name + ".tar"}})
	}
	manifest, err := json.Marshal(entries)
	if err != nil {
		return nil, err
	}
	return tarOf(append(files, "manifest.json", manifest)...)
}

// WriteImage writes an archive with the image ref, which has a binary under a name.
func WriteImage(path, ref, name, binary string) error {
	archive, err := imageArchive(image{refs: []string{ref}, name: name, binary: binary})
	if err != nil {
		return err
	}
	return os.WriteFile(path, archive, 0o600)
}

// tarOf returns a tar archive. files alternates names and contents.
func tarOf(files ...any) ([]byte, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for i := 0; i < len(files); i += 2 {
		text := files[i+1].([]byte)
		err := w.WriteHeader(&tar.Header{Name: files[i].(string), Mode: 0o755, Size: int64(len(text)), ModTime: time.Unix(0, 0)})
		if err != nil {
			return nil, err
		}
		if _, err := w.Write(text); err != nil {
			return nil, err
		}
	}
	return out.Bytes(), w.Close()
}
