package rehearse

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
	"time"

	"relevo.dev/relevo/agent/controlplane/k3s"
)

// K3sServer returns the command line that rehearses a k3s server. args are the arguments in its unit,
// dataDir is its --data-dir, and settings are all its settings, from any source. The paths are still the
// host's; Rehearse replaces them.
//
// A k3s server finds everything below its data directory. It also reads its own configuration, so a
// rehearsal finds the settings that k3s would refuse in a failover.
func K3sServer(path string, args []string, dataDir string, settings *k3s.Settings) (Program, error) {
	serverIndex := slices.Index(args, k3s.Server)
	if serverIndex < 0 {
		return Program{}, errors.New("the unit does not start `k3s server` itself, but another program that may do so")
	}
	argv := append([]string{path}, args[:serverIndex+1]...)
	argv = append(argv, "--data-dir="+dataDir, "--write-kubeconfig="+filepath.Join(dataDir, "rehearsal.kubeconfig"), "--log=",
		// Disable what changes this host or needs another one. Kubelet, containerd, flannel and iptables
		// all belong to the agent within a server.
		"--disable-agent", "--disable-scheduler", "--disable-controller-manager", "--disable-cloud-controller", "--disable-helm-controller")
	// Repeat the paths from the configuration on the command line, where Rehearse can replace them.
	for _, flag := range []string{"datastore-endpoint", "token-file", "agent-token-file"} {
		if v := settings.Get(flag); v != "" {
			argv = append(argv, "--"+flag+"="+v)
		}
	}
	for _, f := range settings.Flags("kube-apiserver-arg") {
		if filepath.IsAbs(f.Value) {
			argv = append(argv, "--kube-apiserver-arg="+f.Name+"="+f.Value)
		}
	}
	// The flags that were set above, with their short forms.
	replaced := []string{"data-dir", "d", "write-kubeconfig", "o", "log", "l"}
	// With these flags k3s would have the host's tailscale join a network, or look for an interface that the sandbox
	// lacks. Clear only those that are set, because not every version of k3s knows all of them.
	for _, flag := range []string{"vpn-auth", "vpn-auth-file", "flannel-iface"} {
		if settings.Get(flag) != "" {
			argv = append(argv, "--"+flag+"=")
			replaced = append(replaced, flag)
		}
	}
	// The unit's arguments come last, because k3s ignores everything behind an argument that is not a flag.
	// Their own versions of the flags above are left out, because k3s fails if a flag is there in its long
	// and in its short form.
	return Program{Argv: append(argv, withoutFlags(args[serverIndex+1:], replaced...)...)}, nil
}

// withoutFlags returns args without the named flags and their values. The flags must take a value, and may be written
// with one or two dashes, as "flag=value" or as "flag value".
func withoutFlags(args []string, flags ...string) (out []string) {
	for i := 0; i < len(args); i++ {
		name, _, hasValue := strings.Cut(strings.TrimLeft(args[i], "-"), "=")
		if !strings.HasPrefix(args[i], "-") || !slices.Contains(flags, name) {
			out = append(out, args[i])
		} else if !hasValue {
			i++ // skip the value, too
		}
	}
	return out
}

// isUnpacked reports whether k3s has already unpacked the programs that are embedded in it, or has none. Otherwise
// its next start writes 200 MB and more to the SD card.
func isUnpacked(program, dataDir string) (bool, error) {
	f, err := os.Open(program)
	if err != nil {
		return false, err
	}
	defer f.Close()
	name, err := archiveName(f)
	if err != nil || name == "" {
		return err == nil, err
	}
	for _, dir := range []string{dataDir, k3s.DataDir} { // k3s looks in both
		if _, err := os.Stat(filepath.Join(dir, "data", name, "bin")); err == nil {
			return true, nil
		}
	}
	return false, nil
}

// archiveName returns the name of the archive in a k3s program, its SHA-256, which is also the
// name of the directory that it is unpacked to. It returns "" for a program without an archive.
func archiveName(program io.Reader) (string, error) {
	// The program contains the archive's file name: 64 hexadecimal digits and ".tar.".
	const (
		digits = 64
		suffix = ".tar."
	)
	notHex := func(c byte) bool { return !strings.ContainsRune("0123456789abcdef", rune(c)) }
	buf := make([]byte, 1<<20)
	filled := 0
	for {
		n, err := io.ReadFull(program, buf[filled:])
		filled += n
		for at := 0; ; {
			i := bytes.Index(buf[at:filled], []byte(suffix))
			if i < 0 {
				break
			}
			at += i
			if at >= digits && !slices.ContainsFunc(buf[at-digits:at], notHex) {
				return string(buf[at-digits : at]), nil
			}
			at += len(suffix)
		}
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return "", nil
		case err != nil:
			return "", err
		}
		filled = copy(buf, buf[filled-digits-len(suffix):filled]) // keep the end: a name may be split between two reads
	}
}

// prepareK3s makes the identity in the scratch directory usable for a k3s server there. It redirects the paths in the
// kubeconfigs, backdates all files, and links to the programs that k3s has unpacked on the host.
func (r *run) prepareK3s() error {
	dir := r.identity + r.DataDir
	// k3s refuses to start if a file differs from its copy in the datastore and is newer. It rewrites an older file
	// from the datastore, which is what a rehearsal wants.
	epoch := time.Unix(0, 0)
	err := filepath.WalkDir(filepath.Join(dir, "server"), func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || strings.HasPrefix(path, r.database) {
			return err
		}
		// Kubeconfigs contain the path of the data directory, and k3s rewrites them only together with their
		// certificates.
		if filepath.Ext(path) == ".kubeconfig" {
			text, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			if err := os.WriteFile(path, []byte(replacePaths(string(text), r.scratchPaths())), 0o600); err != nil {
				return err
			}
		}
		return os.Chtimes(path, epoch, epoch)
	})
	if err != nil {
		return fmt.Errorf("prepare the files of k3s: %w", err)
	}
	return os.Symlink(filepath.Join(r.DataDir, "data"), filepath.Join(dir, "data"))
}
