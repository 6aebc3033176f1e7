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

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/yamledit"
)

// kubeconfigs lists the files with which the control plane and administrators reach the API.
var kubeconfigs = []string{"admin.conf", "super-admin.conf", "controller-manager.conf", "scheduler.conf"}

// Identity lists the files that make a host this cluster's master: its certificates and keys, its kubeconfigs and its
// manifests. optional lists those of the roots that not every master has.
func Identity() (roots, optional []string) {
	roots = []string{filepath.Join(Dir, "pki")}
	for _, f := range kubeconfigs {
		roots = append(roots, filepath.Join(Dir, f))
	}
	return append(roots, Manifests()...), []string{filepath.Join(Dir, "super-admin.conf")} // since kubeadm 1.29
}

// RequiredFiles lists the files without which a host could not be the master.
func RequiredFiles() []string {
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

// Localize adapts the files below dir, which were copied from another master, to this host: the addresses in manifests
// and kubeconfigs, etcd's name, and the certificates. All other settings stay, including an operator's changes. A
// second call changes nothing.
func Localize(dir string, own Board) error {
	from, err := Owner(dir)
	if err != nil {
		return fmt.Errorf("read the manifests of the master: %w", err)
	}
	for _, c := range servingCertificates {
		if err := c.reissue(dir, from, own); err != nil {
			return err
		}
	}
	for _, f := range kubeconfigs {
		err := rewriteFile(filepath.Join(dir, f), func(text []byte) ([]byte, error) {
			return []byte(Readdress(string(text), from.Address, own.Address)), nil
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	// etcd's manifest is changed last, because Owner reads it: an interrupted run can then be repeated.
	for i := range Components {
		component := Components[len(Components)-1-i]
		path, _, err := readManifest(dir, component)
		if err == nil {
			err = rewriteFile(path, func(text []byte) ([]byte, error) { return localizeManifest(text, component, from, own) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// rewriteFile replaces the contents of a file by what change makes of them, atomically and with the same permissions.
// It writes nothing if they are equal.
func rewriteFile(path string, change func([]byte) ([]byte, error)) error {
	text, err := durable.ReadBounded(path, maxFileSize)
	if err != nil {
		return err
	}
	changed, err := change(text)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if bytes.Equal(changed, text) {
		return nil
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	return durable.Replace(path, changed, info.Mode().Perm())
}

// hostFlags lists the flags that tell where the control plane listens, or where it reaches itself. Only in these is the
// master's address replaced. In any other flag that address is an identifier, as in --service-account-issuer, or leads
// to another service on that host, such as a registry.
var hostFlags = []string{"advertise-address", "bind-address", "etcd-servers", "etcd-servers-overrides", "master", "name", "initial-cluster",
	"advertise-client-urls", "initial-advertise-peer-urls", "listen-client-urls", "listen-client-http-urls", "listen-metrics-urls", "listen-peer-urls"}

// localizeManifest rewrites a static pod's manifest that was made for another master (from), so that it has the name
// and address of this host (own). Everything else stays as it is written, including comments.
func localizeManifest(text []byte, component string, from, own Board) ([]byte, error) {
	pod, err := Parse(text, component)
	if err != nil {
		return nil, err
	}
	needsChange := func(ref hostRef) bool { return localizeValue(ref.flag, ref.node.Value, from, own) != ref.node.Value }
	if !slices.ContainsFunc(pod.hostRefs, needsChange) {
		return text, nil // so it does not matter whether yamledit can edit a file in this encoding
	}
	return yamledit.Rewrite(text, func(value *yaml.Node) string {
		for _, ref := range pod.hostRefs {
			if ref.node.Line == value.Line && ref.node.Column == value.Column {
				return localizeValue(ref.flag, value.Value, from, own)
			}
		}
		return value.Value
	})
}

// localizeValue returns the value of a flag in a manifest, with the address and the name of another master (from)
// replaced by those of this host (own).
func localizeValue(flag, value string, from, own Board) string {
	value = Readdress(value, from.Address, own.Address)
	switch flag {
	case "name":
		if prefix, found := strings.CutSuffix(value, from.Name); found {
			value = prefix + own.Name
		}
	case "initial-cluster":
		const nameChars = "abcdefghijklmnopqrstuvwxyz0123456789.-"
		value = replaceWord(value, from.Name+"=", own.Name+"=", nameChars, "") // the value is a list of NAME=URL
	}
	return strings.ReplaceAll(value, "//"+from.Name+":", "//"+own.Name+":")
}

// Readdress replaces one IP address (from) by another (own) wherever it occurs in s as a whole address: 10.0.0.1 does
// not match in 10.0.0.10.
func Readdress(s string, from, own netip.Addr) string {
	const addressChars = "0123456789abcdefABCDEF."
	if from.Is6() {
		return replaceWord(s, from.String(), own.String(), addressChars+":", addressChars+":")
	}
	return replaceWord(s, from.String(), own.String(), addressChars, addressChars)
}

// replaceWord replaces each occurrence of old in s, except where it is part of a longer word: where one of the
// characters in notAfter precedes it, or one of those in notBefore follows it.
func replaceWord(s, old, replacement, notAfter, notBefore string) string {
	var b strings.Builder
	for {
		i := strings.Index(s, old)
		if i < 0 {
			return b.String() + s
		}
		end := i + len(old)
		beginsWord := i == 0 || strings.IndexByte(notAfter, s[i-1]) < 0
		endsWord := end == len(s) || strings.IndexByte(notBefore, s[end]) < 0
		b.WriteString(s[:i])
		if beginsWord && endsWord {
			b.WriteString(replacement)
		} else {
			b.WriteString(old)
		}
		s = s[end:]
	}
}

// Prepare makes the files below dir fit this host before the control plane starts. It creates the mounted directories
// without which the kubelet starts no pod, and rewrites the host's address in the files if DHCP has given the host
// another address. own is the host's present address with its network, and hasAddress reports whether the host has a
// given address.
func Prepare(dir string, own netip.Prefix, hasAddress func(netip.Addr) bool) error {
	plane, err := ReadPlane(LocalManifestReader(dir), Components...)
	if err != nil {
		return err
	}
	var errs []error
	for _, pod := range plane.pods {
		for _, mount := range pod.Mounts {
			if mount.Type == "Directory" && mount.Host != plane.DataDir() { // etcd's may be on a disk that is not mounted
				errs = append(errs, os.MkdirAll(mount.Host, 0o755))
			}
		}
	}
	if owner := plane.owner; own.Contains(owner.Address) && !hasAddress(owner.Address) {
		errs = append(errs, Localize(dir, Board{Name: owner.Name, Address: own.Addr()}))
	}
	return errors.Join(errs...)
}
