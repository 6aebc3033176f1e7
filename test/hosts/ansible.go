package hosts

import (
	"context"
	"io"
)

// SSHUser logs in to the hosts of a lab with Options.SSH. sudo asks it for SudoPassword, as on a new Raspberry Pi OS.
const (
	SSHUser      = "pi"
	SudoPassword = "owner-of-the-lab"
)

// sshLayer has what Ansible needs on a host, as Raspberry Pi OS has it.
var sshLayer = layer{
	name:     "ssh",
	packages: []string{"openssh-server", "python3", "sudo"},
	// PAM cannot set a login's ID in a container.
	script: `chroot "$root" useradd --create-home --groups sudo ` + SSHUser + `
echo '` + SSHUser + `:` + SudoPassword + `' | chroot "$root" chpasswd --crypt-method SHA256
echo 'UsePAM no' >"$root/etc/ssh/sshd_config.d/lab.conf"`,
}

// Ansible installs an ansible-core on this machine, and returns the command ansible-playbook.
type Ansible func(ctx context.Context, out io.Writer) (command []string, err error)

// OldestAnsible is Debian's. Debian 12 has 2.14, the oldest that docs/ansible.md names, which conda-forge lacks.
func OldestAnsible(ctx context.Context, out io.Writer) ([]string, error) {
	return []string{"ansible-playbook"}, Install(ctx, out, map[string]string{"ansible-playbook": "ansible-core", "ssh": "openssh-client"})
}

// NewestAnsible is that of conda-forge.
func NewestAnsible(ctx context.Context, out io.Writer) ([]string, error) {
	if err := Install(ctx, out, map[string]string{"ssh": "openssh-client"}); err != nil {
		return nil, err
	}
	dir, err := fromCondaForge(ctx, out, "ansible", "ansible-core=2.20.3")
	// The script's first line names a directory that the cache has renamed since.
	return []string{dir + "/python", dir + "/ansible-playbook"}, err
}
