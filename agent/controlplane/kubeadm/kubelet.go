package kubeadm

import (
	"errors"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"sync"

	"relevo.dev/relevo/agent/util/durable"
)

var server = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?m)^(\s*server:\s*["']?)([^\s"']+)`) })

// Endpoint returns the URL at which administrators reach the API, as the master's files have it. It is empty if they do
// not tell.
func Endpoint(dir string) *url.URL {
	text, _ := durable.ReadBounded(filepath.Join(dir, "admin.conf"), maxFile) // a missing file names no server
	if m := server().FindSubmatch(text); m != nil {
		if u, err := url.Parse(string(m[2])); err == nil {
			return u
		}
	}
	return &url.URL{}
}

// followMaster gives the kubelet the server that administrators use, if it has this host's own. A host that
// was never a master lacks one of the files, and its kubelet has the right server. People copy admin.conf to
// workers, and kubelet.conf comes with the first start.
func followMaster(dir string) error {
	path := filepath.Join(dir, "kubelet.conf")
	var texts [3][]byte
	for i, p := range []string{filepath.Join(dir, "admin.conf"), filepath.Join(dir, "controller-manager.conf"), path} {
		text, err := durable.ReadBounded(p, maxFile)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		texts[i] = text
	}
	text := texts[2]
	masters, owns, now := server().FindSubmatch(texts[0]), server().FindSubmatch(texts[1]), server().FindSubmatch(text)
	if masters == nil || owns == nil || now == nil || string(now[2]) != string(owns[2]) || string(masters[2]) == string(owns[2]) {
		return nil
	}
	fi, err := os.Stat(path)
	if err != nil {
		return err
	}
	return durable.Replace(path, server().ReplaceAll(text, append([]byte("${1}"), masters[2]...)), fi.Mode().Perm())
}
