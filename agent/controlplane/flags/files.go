package flags

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/util/durable"
)

// File is a file that a program reads.
type File struct {
	Path string // on the host
	Flag Flag   // that names it, or a file that names it
}

const (
	maxFiles    = 64
	maxSettings = 256 << 10 // bytes of a file that is searched for the names of others
)

// Files returns the files that the flags name, and those that these name in turn, as the settings of admission
// and of webhooks do. onHost turns a path as the program sees it into the host's; "" = it is none of the host.
//
// What is a file on this host counts, whatever the flag: so flags of newer releases are found, too.
func (l List) Files(onHost func(path string) string) (files []File) {
	var add func(path string, f Flag)
	add = func(path string, f Flag) {
		at := onHost(filepath.Clean(path))
		if fi, err := os.Stat(at); err != nil || !fi.Mode().IsRegular() || len(files) == maxFiles || slices.ContainsFunc(files, func(o File) bool { return o.Path == at }) {
			return
		}
		files = append(files, File{at, f})
		for _, named := range pathsIn(at) {
			if !filepath.IsAbs(named) {
				named = filepath.Join(filepath.Dir(path), named)
			}
			add(named, f)
		}
	}
	for _, f := range l {
		if Written(f.Name) {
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

// Written reports whether a flag names a file that the program writes.
func Written(name string) bool {
	return name == "audit-log-path" || name == "log-file" || name == "log-outputs" || name == "write-config-to"
}

// pathsIn returns what may name a file in a file of settings, by Kubernetes' words for such keys.
func pathsIn(path string) (out []string) {
	if slices.Contains([]string{".crt", ".key", ".pub", ".pem", ".csv"}, filepath.Ext(path)) {
		return nil
	}
	text, err := durable.ReadBounded(path, maxSettings)
	var doc yaml.Node
	if err != nil || yaml.Unmarshal(text, &doc) != nil {
		return nil
	}
	var walk func(n *yaml.Node)
	walk = func(n *yaml.Node) {
		for i, c := range n.Content {
			if n.Kind == yaml.MappingNode && i%2 == 1 && c.Kind == yaml.ScalarNode && c.Value != "" && namesFile(n.Content[i-1].Value) {
				out = append(out, c.Value)
			}
			walk(c)
		}
	}
	walk(&doc)
	return out
}

func namesFile(key string) bool {
	key = strings.ToLower(key)
	return slices.ContainsFunc([]string{"path", "file", "kubeconfig", "certificate-authority", "client-certificate", "client-key", "cabundle", "clientkey", "clientcert"},
		func(end string) bool { return strings.HasSuffix(key, end) })
}
