package flags

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/durable"
)

// File is a file that a program reads.
type File struct {
	Path string // on the host
	Flag Flag   // the flag that names the file, directly or through another file
}

const (
	maxFiles      = 64
	maxConfigSize = 256 << 10 // bytes of a file that is searched for paths
)

// Files returns the files that the flags name, and the files that those name in turn, as the configurations of admission
// and of webhooks do. onHost maps a path as the program sees it to the path on the host; "" = it is not on the host.
//
// Any value that is the path of a regular file on this host counts, whatever the flag, so that the flags of newer
// versions of Kubernetes are covered, too.
func (l List) Files(onHost func(path string) string) (files []File) {
	var add func(path string, f Flag)
	add = func(path string, f Flag) {
		hostPath := onHost(filepath.Clean(path))
		info, err := os.Stat(hostPath)
		listed := slices.ContainsFunc(files, func(file File) bool { return file.Path == hostPath })
		if err != nil || !info.Mode().IsRegular() || len(files) == maxFiles || listed {
			return
		}
		files = append(files, File{Path: hostPath, Flag: f})
		for _, named := range pathsIn(hostPath) {
			if !filepath.IsAbs(named) {
				named = filepath.Join(filepath.Dir(path), named)
			}
			add(named, f)
		}
	}
	for _, f := range l {
		if NamesOutputFile(f.Name) {
			continue
		}
		for _, part := range strings.FieldsFunc(f.Value, func(r rune) bool { return r == ',' || r == ':' }) {
			if filepath.IsAbs(part) {
				add(part, f)
			}
		}
	}
	return files
}

// NamesOutputFile reports whether a flag names a file that the program writes.
func NamesOutputFile(name string) bool {
	return name == "audit-log-path" || name == "log-file" || name == "log-outputs" || name == "write-config-to"
}

// pathsIn returns the values in a YAML or JSON file that may be paths, judging by their keys. It returns nil for
// certificates, keys and any file that cannot be parsed.
func pathsIn(path string) (out []string) {
	if slices.Contains([]string{".crt", ".key", ".pub", ".pem", ".csv"}, filepath.Ext(path)) {
		return nil
	}
	text, err := durable.ReadBounded(path, maxConfigSize)
	var doc yaml.Node
	if err != nil || yaml.Unmarshal(text, &doc) != nil {
		return nil
	}
	var walk func(node *yaml.Node)
	walk = func(node *yaml.Node) {
		for i, child := range node.Content {
			if node.Kind == yaml.MappingNode && i%2 == 1 && child.Kind == yaml.ScalarNode && child.Value != "" && keyNamesFile(node.Content[i-1].Value) {
				out = append(out, child.Value)
			}
			walk(child)
		}
	}
	walk(&doc)
	return out
}

// keyNamesFile reports whether a key ends like those with which Kubernetes' configurations name a file.
func keyNamesFile(key string) bool {
	key = strings.ToLower(key)
	return slices.ContainsFunc([]string{"path", "file", "kubeconfig", "certificate-authority", "client-certificate", "client-key", "cabundle", "clientkey", "clientcert"},
		func(suffix string) bool { return strings.HasSuffix(key, suffix) })
}
