package hosts

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
)

// K3sRelease returns the files of a release of k3s for this machine by their names, and its version. It has a real k3s,
// or with binary "" the stand-in in the given version.
func (l *Lab) K3sRelease(ctx context.Context, binary, version string) (files map[string][]byte, _ string, err error) {
	standin, err := BuildK3s(ctx, l.opts.Out, version)
	if err != nil {
		return nil, "", err
	}
	images, err := k3sImages(ctx, l.opts.Out, binary, standin)
	if err != nil {
		return nil, "", err
	}
	binary = cmp.Or(binary, standin)
	content, err := os.ReadFile(binary)
	if err != nil {
		return nil, "", err
	}
	out, err := output(exec.CommandContext(ctx, binary, "--version"))
	if err != nil {
		return nil, "", fmt.Errorf("%s --version: %w", binary, err)
	}
	if _, err := fmt.Sscanf(out, "%s version %s", new(string), &version); err != nil {
		return nil, "", fmt.Errorf("%s --version prints %q: %w", binary, out, err)
	}
	return WithSums(map[string][]byte{"k3s": content, "k3s-airgap-images-amd64.tar": images}), version, nil
}

// WithSums returns the files of a release for amd64 with their right sums.
func WithSums(files map[string][]byte) map[string][]byte {
	const name = "sha256sum-amd64.txt"
	files = maps.Clone(files)
	delete(files, name)
	var sums bytes.Buffer
	for _, file := range slices.Sorted(maps.Keys(files)) {
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(files[file]), file)
	}
	files[name] = sums.Bytes()
	return files
}

// firmware stands in for what a Pi's firmware and kernel make of cmdline.txt at a boot, as far as the steps of
// `relevo deploy` see it: this machine's kernel may have the memory controller in cgroup v1, which hosts do not see.
const firmware = `mkdir -p /boot/firmware /etc/systemd/system/relevo-step@.service.d
echo "console=serial0,115200 console=tty1 root=PARTUUID=4e639091-02 rootfstype=ext4 fsck.repair=yes rootwait$1" >/boot/firmware/cmdline.txt
cat >/etc/systemd/system/firmware.service <<'END'
[Unit]
Before=relevo.service
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'echo cpuset cpu io $$(head -1 /boot/firmware/cmdline.txt | grep -qw cgroup_enable=memory && echo memory) pids >/run/controllers'
[Install]
WantedBy=multi-user.target
END
printf '[Service]\nBindReadOnlyPaths=/run/controllers:/sys/fs/cgroup/cgroup.controllers\n' >/etc/systemd/system/relevo-step@.service.d/pi.conf
systemctl daemon-reload
systemctl enable --quiet --now firmware.service
`

// BarePi makes a running host look like a Pi without k3s. Its memory cgroup is on, or else off as on a new card.
func (h *Host) BarePi(ctx context.Context, cgroup bool) error {
	if _, err := h.Run(ctx, "sh", "-ec", firmware, "sh", map[bool]string{true: " cgroup_enable=memory"}[cgroup]); err != nil {
		return err
	}
	if h.lab.opts.Apps && RealK3s() == "" { // for the stand-in, which has none of its own
		if err := h.startContainerd(ctx, "pause", ""); err != nil {
			return err
		}
	}
	if err := h.WriteFile(ctx, "/usr/local/bin/sudo", []byte(hostCommands["/usr/local/bin/sudo"]), 0o755); err != nil {
		return err
	}
	return h.ConfigureK3s(ctx)
}

// ConfigureK3s gives a host without k3s the settings that a real one needs there. Uninstalling k3s deletes them.
func (h *Host) ConfigureK3s(ctx context.Context) error {
	if RealK3s() == "" {
		return nil
	}
	return errors.Join(h.prepareForRealK3s(ctx), h.WriteFile(ctx, k3sConf, []byte(k3sNodeExtra), 0o600))
}
