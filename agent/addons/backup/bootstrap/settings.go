package bootstrap

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/staging"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	vipplan "relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/program"
)

// settingsPlan holds the units and settings of a backup as they go onto a new board.
type settingsPlan struct {
	root     string // "/" except in tests
	backup   archive.Manifest
	cp       config.ControlPlane
	node     string            // this host in Kubernetes
	files    map[string][]byte // that are missing here, or differ
	links    map[string]string
	replaced []string // of files
	left     []string // missing here, and not written: they belong to a package, or lie in no place for settings
}

// isSetting reports whether a restore writes to a path. Whoever has made the archive chooses the paths in it.
func isSetting(path string, cp *config.ControlPlane) bool {
	name := filepath.Base(path)
	unit := strings.HasPrefix(path, "/etc/systemd/system/") && slices.ContainsFunc(slices.Concat(cp.Units, cp.StandbyUnits, []string{kubeadm.KubeletUnit}), func(u string) bool {
		return strings.HasPrefix(strings.TrimPrefix(path, "/etc/systemd/system/"), u)
	})
	environment := filepath.Dir(path) == "/etc/default" || filepath.Dir(path) == "/etc/sysconfig"
	return filepath.Clean(path) == path && (unit || cp.CanCopy(path) || strings.HasPrefix(path, "/etc/rancher/k3s/") || slices.Contains(kubeadm.KubeletSettings(), path) ||
		environment && slices.ContainsFunc([]string{"k3s", "kube", "kine", "etcd"}, func(p string) bool { return strings.HasPrefix(name, p) }))
}

// planSettings fits the settings in a backup to this board, whose address is own.
func planSettings(root string, b *archive.Contents, cfg *config.Config, own netip.Addr, move staging.Move) (settingsPlan, error) {
	p := settingsPlan{root: root, backup: b.Manifest, cp: cfg.Candidate.ControlPlane, node: cmp.Or(cfg.Kubernetes.Node, cfg.Node), files: map[string][]byte{}, links: map[string]string{}}
	all := b.Below(archive.SettingsDir)
	for _, path := range slices.Sorted(maps.Keys(all)) {
		text := p.rewriteForHost(all[path], own, move)
		there, err := os.ReadFile(filepath.Join(root, path))
		switch missing := errors.Is(err, fs.ErrNotExist); {
		case !isSetting(path, &p.cp):
			if missing {
				p.left = append(p.left, path)
			}
		case missing:
			p.files[path] = text
		case err != nil:
			return p, err
		case !bytes.Equal(there, text):
			p.files[path] = text
			p.replaced = append(p.replaced, path)
		}
	}
	for path, to := range b.Links {
		if _, err := os.Lstat(filepath.Join(root, path)); err != nil && isSetting(path, &p.cp) && isSetting(to, &p.cp) {
			p.links[path] = to
		}
	}
	return p, nil
}

// rewriteForHost replaces the virtual IP, the old host's address, and its name where a setting gives that to the Node.
func (p *settingsPlan) rewriteForHost(text []byte, own netip.Addr, move staging.Move) []byte {
	was, _ := netip.ParseAddr(p.backup.Address) // an invalid address replaces nothing
	text = vipplan.Replacements{was: own, move.From: move.To}.Apply(text)
	if p.backup.KubernetesNode == "" {
		return text
	}
	names := regexp.MustCompile(`((?:node-name|hostname-override|K3S_NODE_NAME)['"]?[:=\s\\]+['"]?)` + regexp.QuoteMeta(p.backup.KubernetesNode) + `($|[^\w.-])`)
	return names.ReplaceAll(text, []byte("${1}"+p.node+"${2}"))
}

// checkPrograms refuses a board without the programs of the control plane: a backup has none.
func (p *settingsPlan) checkPrograms() error {
	var missing []string
	for _, program := range p.backup.Programs {
		if _, err := exec.LookPath(filepath.Join(p.root, program)); err != nil {
			missing = append(missing, program)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	advice := "install them as on the old hosts"
	switch p.cp.Kind {
	case config.KindK3s:
		advice = fmt.Sprintf("install k3s without starting it: curl -sfL https://get.k3s.io | INSTALL_K3S_VERSION=%.40s INSTALL_K3S_SKIP_ENABLE=true sh -", p.backup.Version)
	case config.KindKubeadm:
		advice = "install containerd and the kubelet as for `kubeadm join`, and do not join"
	}
	return fmt.Errorf("this host lacks %s, and a backup has no programs: %s", strings.Join(missing, " and "), advice)
}

// describe lists the files for a person.
func (p *settingsPlan) describe() (lines []string) {
	if len(p.files) > 0 {
		lines = append(lines, fmt.Sprintf("Units and settings, as %s had them:", p.backup.Node))
	}
	for _, path := range slices.Sorted(maps.Keys(p.files)) {
		if slices.Contains(p.replaced, path) {
			path += " (the present one is kept beside it)"
		}
		lines = append(lines, "  "+path)
	}
	for _, path := range p.left {
		lines = append(lines, fmt.Sprintf("%s is missing here, and is not written: install its package, or take %s%[1]s out of the backup with tar.", path, archive.SettingsDir))
	}
	return lines
}

func (p *settingsPlan) hasStaticPods() bool { return controlplane.KindOf(p.cp.Kind).Traits().Pods }

// write writes the files, and gives a kubelet its credentials. identity has the keys of the control plane.
func (p *settingsPlan) write(out io.Writer, identity map[string][]byte) error {
	plan := k3s.Plan{Files: p.files, Links: p.links}
	saved, err := plan.Write(p.root)
	for _, path := range plan.Paths() {
		if saved[path] != "" {
			fmt.Fprintf(out, "The old %s was saved as %s.\n", path, saved[path])
		}
	}
	if err != nil {
		return err
	}
	// A takeover does not create this directory, since it may be on an unmounted disk. Here the host is known to be new.
	dir := cmp.Or(p.cp.DataDir, filepath.Dir(p.cp.Datastore.Data()))
	if err := os.MkdirAll(filepath.Join(p.root, dir), 0o700); err != nil {
		return err
	}
	if !p.hasStaticPods() {
		return nil
	}
	if err := kubeadm.AdmitKubelet(p.root, p.node, identity); err != nil && !step.Exists(filepath.Join(p.root, kubeadm.Dir, "kubelet.conf")) {
		return fmt.Errorf("%w; with an external CA, put its ca.crt into %s/pki, and a kubeconfig for system:node:%s at %[2]s/kubelet.conf", err, kubeadm.Dir, p.node)
	}
	return os.MkdirAll(filepath.Join(p.root, kubeadm.Dir, "manifests"), 0o700)
}

// activate has systemd read the new units, and starts the kubelet that static pods need.
func (p *settingsPlan) activate(ctx context.Context) error {
	if !setup.SystemdRuns() {
		return nil
	}
	commands := [][]string{{"daemon-reload"}}
	if p.hasStaticPods() {
		commands = append(commands, []string{"enable", kubeadm.KubeletUnit}, []string{"restart", "--no-block", kubeadm.KubeletUnit})
	}
	for _, args := range commands {
		if _, err := program.Run(ctx, "systemctl", args...); err != nil {
			return err
		}
	}
	return nil
}
