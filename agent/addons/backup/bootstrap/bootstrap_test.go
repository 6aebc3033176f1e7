package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/staging"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/setup"
)

// TestPlanSettings: the settings of a backup get this board's address and name, replace what an installer has left,
// and go nowhere else than where a control plane has settings.
func TestPlanSettings(t *testing.T) {
	root := t.TempDir()
	const unit, file = "/etc/systemd/system/k3s.service", "/etc/rancher/k3s/config.yaml"
	if err := os.MkdirAll(filepath.Dir(root+unit), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(root+unit, []byte("k3s server\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	b := &archive.Contents{Files: map[string][]byte{}, Node: "pi2", KubernetesNode: "pi2", Address: "192.168.1.2", Version: "v1.34.3+k3s1",
		Programs: []string{"/usr/local/bin/k3s"}, Links: map[string]string{"/etc/rancher/k3s/server.yaml.d/00-node.yaml": file, "/etc/rancher/k3s/x": "/etc/shadow"}}
	b.Put(archive.SettingsDir, map[string][]byte{
		unit:              []byte("k3s server \\\n\t'--node-name' \\\n\t'pi2' \\\n\t--node-label=pi2\n"),
		file:              []byte("node-ip: 192.168.1.2\r\nnode-name: \"pi2\"\r\ntls-san: [192.168.1.200, pi2]\r\n"),
		"/etc/cron.d/job": nil, "/etc/systemd/system/ssh.service": nil, "/root/.ssh/authorized_keys": nil, "/etc/default/grub": nil, "/lib/systemd/system/k3s.service": nil,
	})
	cfg, err := config.Parse(strings.NewReader("cluster: home\nnode: new-2\nkubernetes: {node: new}\ncandidate: {control_plane: {kind: k3s}}\n"), "")
	if err != nil {
		t.Fatal(err)
	}
	p, err := planSettings(root, b, cfg, netip.MustParseAddr("192.168.1.77"), staging.Move{From: netip.MustParseAddr("192.168.1.200"), To: netip.MustParseAddr("192.168.1.2")})
	if err != nil || !slices.Equal(slices.Sorted(maps.Keys(p.files)), []string{file, unit}) || len(p.left) != 5 || len(p.links) != 1 {
		t.Fatalf("%+v, %v", p, err)
	}
	if err := p.checkPrograms(); err == nil || !strings.Contains(err.Error(), "INSTALL_K3S_VERSION=v1.34.3+k3s1") {
		t.Errorf("without k3s: %v", err)
	}
	if err := p.write(io.Discard, nil); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		unit:                    "k3s server \\\n\t'--node-name' \\\n\t'new' \\\n\t--node-label=pi2\n",
		unit + ".before-relevo": "k3s server\n",
		file:                    "node-ip: 192.168.1.77\r\nnode-name: \"new\"\r\ntls-san: [192.168.1.2, pi2]\r\n",
	} {
		if got, err := os.ReadFile(root + path); string(got) != want {
			t.Errorf("%s has %q (%v), want %q", path, got, err, want)
		}
	}
}

// TestSetBackupFolder: a configuration keeps its comments, however it was saved.
func TestSetBackupFolder(t *testing.T) {
	const key = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
	for _, text := range []string{
		"# mine\ncluster: home", "# mine\r\ncluster: home\r\n", "# mine\ncluster: home\nbackup:\n", "# mine\n{cluster: home, backup: {at: \"02:00\"}}\n",
		"# mine, caf\xe9\ncluster: home\n", "# mine\ncluster: home\n...\n",
	} {
		path := filepath.Join(t.TempDir(), "relevo.yaml")
		if err := os.WriteFile(path, []byte(text), 0o640); err != nil {
			t.Fatal(err)
		}
		err := setBackupFolder(path, config.Backup{Folder: "/media/my stick", Recipients: []string{key}, Applications: true})
		got, _ := os.ReadFile(path)
		c, _ := config.Load(path)
		if err != nil || !c.Backup.Applications || c.Backup.Folder != "/media/my stick" || !slices.Equal(c.Backup.Recipients, []string{key}) || !bytes.Contains(got, []byte("# mine")) {
			t.Errorf("%q became %q: %v", text, got, err)
		}
	}
}

// TestForcedRestore: --force overrides the checks of a new host, except those that have found another master.
func TestForcedRestore(t *testing.T) {
	cfg, err := config.Parse(strings.NewReader("cluster: home\nnode: new\ncandidate: {control_plane: {kind: k3s}, vip: {address: 192.168.1.200/24, port: 6443}}\n"), "")
	if err != nil {
		t.Fatal(err)
	}
	for message, tc := range map[string]struct {
		written            time.Time
		programs, running  []string
		holder             string
		arpErr, systemdErr error
		final              bool
	}{
		"set the clock":        {written: time.Now().AddDate(1, 0, 0)},
		"lacks /bin/k3s":       {programs: []string{"/bin/k3s"}},
		"no packet socket":     {arpErr: errors.New("no packet socket")},
		"no systemd":           {systemdErr: errors.New("no systemd")},
		"a control plane runs": {running: []string{"k3s.service"}, final: true},
		"has the virtual IP":   {holder: "b8:27:eb:00:00:01", final: true},
	} {
		var out bytes.Buffer
		manifest := archive.Manifest{At: tc.written, Programs: tc.programs}
		r := restoration{
			cfg: cfg, backup: &archive.Contents{Manifest: manifest}, files: settingsPlan{root: t.TempDir(), backup: manifest},
			Init:   &setup.Init{Out: &out},
			runs:   func(context.Context, []string) ([]string, error) { return tc.running, tc.systemdErr },
			whoHas: func(context.Context, string, netip.Addr) (string, error) { return tc.holder, tc.arpErr },
			survey: func(string) (detect.Network, error) {
				return detect.Network{Interface: "eth0", Own: netip.MustParsePrefix("192.168.1.7/24")}, nil
			},
		}
		err := r.checkHost(t.Context())
		if err == nil || !strings.Contains(err.Error(), message) || strings.Contains(err.Error(), "--force") == tc.final {
			t.Errorf("%s: %v", message, err)
		}
		r.Force = true
		err = r.checkHost(t.Context())
		if (err != nil) != tc.final || !tc.final && !strings.Contains(strings.Join(strings.Fields(out.String()), " "), message) {
			t.Errorf("%s, with --force: %v\n%s", message, err, &out)
		}
	}
}

func TestFreeName(t *testing.T) {
	var r restoration
	r.state.State.Trust.Removed = []quorum.Removed{{Node: "pi1"}, {Node: "pi1-2"}}
	for hostname, want := range map[string]string{"pi1": "pi1-3", "pi2": "pi2"} {
		if got := r.freeName(hostname); got != want {
			t.Errorf("%s becomes %s, want %s", hostname, got, want)
		}
	}
}

// TestRestoreAtAnotherVIP: a new subnet, or a device at the old address, leaves a way forward.
func TestRestoreAtAnotherVIP(t *testing.T) {
	saved := []byte("cluster: home\nnode: new\ncandidate: {control_plane: {kind: k3s}, vip: {address: 192.168.1.200/24, port: 6443}}\n")
	for _, tc := range []struct{ own, flag, refusal string }{
		{"10.1.0.7/22", "", "in 10.1.0.0/22 with --vip"},
		{"10.1.0.7/22", "10.1.0.250", ""},
		{"10.1.0.7/22", "10.1.0.7", "own address"},
		{"10.1.0.7/22", "none", "cannot be a virtual IP"},
		{"192.168.1.7/24", "", "another address with --vip"},
		{"192.168.1.7/24", "192.168.1.201", "add --force"},
	} {
		cfg, err := config.Parse(bytes.NewReader(saved), "")
		if err != nil {
			t.Fatal(err)
		}
		target, err := setup.OpenHost(setup.Paths{Config: filepath.Join(t.TempDir(), "relevo.yaml")})
		if err != nil {
			t.Fatal(err)
		}
		own := netip.MustParsePrefix(tc.own)
		r := restoration{
			cfg: cfg, text: saved, target: target, backup: &archive.Contents{Files: map[string][]byte{archive.ConfigFile: saved}},
			Init:   &setup.Init{Vip: tc.flag},
			runs:   func(context.Context, []string) ([]string, error) { return nil, nil },
			survey: func(string) (detect.Network, error) { return detect.Network{Interface: "eth0", Own: own}, nil },
			whoHas: func(_ context.Context, _ string, a netip.Addr) (string, error) {
				if own.Contains(a) && a == cfg.Candidate.VIP.Address.Addr() {
					return "a printer", nil
				}
				return "", nil
			},
		}
		err = r.configureVIP()
		if err == nil {
			err = r.checkHost(t.Context())
		}
		if (err == nil) != (tc.refusal == "") || err != nil && !strings.Contains(err.Error(), tc.refusal) {
			t.Errorf("%+v: %v", tc, err)
		}
		if err == nil && (!bytes.Contains(r.text, []byte("10.1.0.250/22")) || r.move.To.String() != tc.flag) {
			t.Errorf("%+v: %v, %s", tc, r.move, r.text)
		}
	}
}
