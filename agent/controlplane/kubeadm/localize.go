package kubeadm

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/yamledit"
)

// kubeconfigs lists the files with which the control plane and administrators reach the API.
var kubeconfigs = []string{"admin.conf", "super-admin.conf", "controller-manager.conf", "scheduler.conf"}

// Identity lists the files that make a host this cluster's master: its certificates and keys, and how its
// programs are called. Those of mayMiss are not on every master.
func Identity() (roots, mayMiss []string) {
	roots = []string{filepath.Join(Dir, "pki")}
	for _, f := range kubeconfigs {
		roots = append(roots, filepath.Join(Dir, f))
	}
	return append(roots, Manifests()...), []string{filepath.Join(Dir, "super-admin.conf")} // since kubeadm 1.29
}

// Needed lists the files without which a host could not be the master.
func Needed() []string {
	out := Manifests()
	for _, f := range []string{"ca.crt", "sa.key", "sa.pub", "apiserver.crt", "apiserver.key", "etcd/ca.crt", "etcd/server.crt", "etcd/server.key"} {
		out = append(out, filepath.Join(Dir, "pki", f))
	}
	return out
}

// Manifests lists the manifests of the control plane.
func Manifests() (out []string) {
	for _, c := range Components {
		out = append(out, Manifest(Dir, c))
	}
	return out
}

// Localize turns the files below dir, which came from another master, into those of this host: addresses in
// manifests and kubeconfigs, etcd's name, and certificates. Other settings stay as they are, with what a
// person has changed. It may be called again, and changes nothing then.
func Localize(dir string, own Board) error {
	from, err := Owner(dir)
	if err != nil {
		return fmt.Errorf("read the manifests of the master: %w", err)
	}
	for _, c := range served {
		if err := c.reissue(dir, from, own); err != nil {
			return err
		}
	}
	for _, f := range kubeconfigs {
		err := rewrite(filepath.Join(dir, f), func(text []byte) ([]byte, error) {
			return []byte(Readdress(string(text), from.Address, own.Address)), nil
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	// etcd's manifest tells whose the files are, so it is the last.
	for i := range Components {
		component := Components[len(Components)-1-i]
		path, _, err := readManifest(dir, component)
		if err == nil {
			err = rewrite(path, func(text []byte) ([]byte, error) { return rename(text, component, from, own) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func rewrite(path string, change func([]byte) ([]byte, error)) error {
	text, err := durable.ReadBounded(path, maxFile)
	if err != nil {
		return err
	}
	now, err := change(text)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if bytes.Equal(now, text) {
		return nil
	}
	fi, err := os.Stat(path)
	if err != nil {
		return err
	}
	return durable.Replace(path, now, fi.Mode().Perm())
}

// ownFlags lists the flags that tell where the control plane listens, or reaches itself. The board's address in any
// other is a name, as in --service-account-issuer, or leads to something else on that board, as to a registry.
var ownFlags = []string{"advertise-address", "bind-address", "etcd-servers", "etcd-servers-overrides", "master", "name", "initial-cluster",
	"advertise-client-urls", "initial-advertise-peer-urls", "listen-client-urls", "listen-client-http-urls", "listen-metrics-urls", "listen-peer-urls"}

// rename turns the manifest of one board into that of another. All else stays as it is written, with comments.
func rename(text []byte, component string, from, own Board) ([]byte, error) {
	p, err := Parse(text, component)
	if err != nil {
		return nil, err
	}
	changes := func(at place) bool { return localValue(at.flag, at.node.Value, from, own) != at.node.Value }
	if !slices.ContainsFunc(p.own, changes) {
		return text, nil // also if its encoding could not be edited
	}
	return yamledit.Rewrite(text, func(value *yaml.Node) string {
		for _, at := range p.own {
			if at.node.Line == value.Line && at.node.Column == value.Column {
				return localValue(at.flag, value.Value, from, own)
			}
		}
		return value.Value
	})
}

// localValue replaces one host's address and name by another's in the value of a flag.
func localValue(flag, value string, from, own Board) string {
	value = Readdress(value, from.Address, own.Address)
	switch flag {
	case "name":
		if prefix, found := strings.CutSuffix(value, from.Name); found {
			value = prefix + own.Name
		}
	case "initial-cluster":
		value = replaceWord(value, from.Name+"=", own.Name+"=", "abcdefghijklmnopqrstuvwxyz0123456789.-", "")
	}
	return strings.ReplaceAll(value, "//"+from.Name+":", "//"+own.Name+":")
}

// Readdress replaces one board's address by another's.
func Readdress(s string, from, own netip.Addr) string {
	const address = "0123456789abcdefABCDEF."
	if from.Is6() {
		return replaceWord(s, from.String(), own.String(), address+":", address+":")
	}
	return replaceWord(s, from.String(), own.String(), address, address)
}

// replaceWord replaces a text wherever none of these characters stands before it, or after it.
func replaceWord(s, old, now, before, after string) string {
	var b strings.Builder
	for {
		i := strings.Index(s, old)
		if i < 0 {
			return b.String() + s
		}
		end := i + len(old)
		begins := i == 0 || strings.IndexByte(before, s[i-1]) < 0
		ends := end == len(s) || strings.IndexByte(after, s[end]) < 0
		b.WriteString(s[:i])
		if begins && ends {
			b.WriteString(now)
		} else {
			b.WriteString(old)
		}
		s = s[end:]
	}
}

// Prepare makes the files below dir fit this host before the control plane starts. It follows an address that DHCP
// has changed, and makes the directories without which the kubelet starts no pod. own is the host's address in its
// network, and has reports whether the host has an address.
func Prepare(dir string, own netip.Prefix, has func(netip.Addr) bool) error {
	plane, err := ReadPlane(Here(dir), Components...)
	if err != nil {
		return err
	}
	var errs []error
	for _, p := range plane.pods {
		for _, m := range p.Mounts {
			if m.Type == "Directory" && m.Host != plane.DataDir() { // that one may be a disk that is not mounted
				errs = append(errs, os.MkdirAll(m.Host, 0o755))
			}
		}
	}
	if was := plane.owner; own.Contains(was.Address) && !has(was.Address) {
		errs = append(errs, Localize(dir, Board{was.Name, own.Addr()}))
	}
	return errors.Join(errs...)
}
