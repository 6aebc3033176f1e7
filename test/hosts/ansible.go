package hosts

import (
	"context"
	"io"
)

// SSHUser logs in to the hosts of a lab with Options.SSH. It may use sudo without a password.
const SSHUser = "pi"

// sshLayer has what Ansible needs on a host, as Raspberry Pi OS has it.
var sshLayer = layer{
	name:     "ssh",
	packages: []string{"openssh-server", "python3", "sudo"},
	// PAM cannot set a login's ID in a container.
	script: `chroot "$root" useradd --create-home --password '*' ` + SSHUser + `
echo '` + SSHUser + ` ALL=(ALL) NOPASSWD: ALL' >"$root/etc/sudoers.d/owner"
echo 'UsePAM no' >"$root/etc/ssh/sshd_config.d/lab.conf"`,
}

// InstallAnsible installs Debian's ansible-core and an SSH client on this machine.
func InstallAnsible(ctx context.Context, out io.Writer) error {
	return Install(ctx, out, map[string]string{"ansible-playbook": "ansible-core", "ssh": "openssh-client"})
}
