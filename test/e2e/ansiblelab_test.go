//go:build e2e

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// playbook is the package's example, as its owner runs it: from another machine, over SSH, with sudo.
type playbook struct {
	*cluster
	dir       string
	core      hosts.Ansible
	serial    int // of the play; 0 = none
	inventory []inventoryHost
	vars      map[string]any // they override those of the example
	writer    *writer
}

// inventoryHost is a line of the inventory. A new card keeps the name of the old one there.
type inventoryHost struct {
	name string
	node *node
	vars string
}

var (
	anyToken    = regexp.MustCompile(`([0-9A-Z]{8}-){3,}[0-9A-Z]{8}`)
	deprecation = regexp.MustCompile(`(?s)\[DEPRECATION WARNING\].{0,400}`)
	recapLine   = regexp.MustCompile(`(?m)^\S+ +: ok=\d+ +changed=(\d+).*$`)
)

func newPlaybook(t *testing.T, c *cluster, core hosts.Ansible, controlPlane string, nodes ...*node) *playbook {
	dir, err := os.MkdirTemp("", "ansible") // The name of a test is too long for the sockets of SSH.
	ok(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	p := &playbook{cluster: c, dir: dir, core: core, vars: map[string]any{
		"relevo_control_plane": controlPlane,
		"relevo_vip":           hosts.VIP,
		"relevo_settings":      map[string]any{"lease_ttl": longLease.String(), "candidate": map[string]any{"rehearsal": map[string]any{"every": "off"}}},
	}}
	p.useVersion(t, version)
	const unpack = `dpkg-deb --fsys-tarfile "$1" | tar -x --strip-components 7 ./usr/share/doc/relevo/examples/ansible; ssh-keygen -q -t ed25519 -N '' -f key`
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", unpack, "sh", debFile(t, version))
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("unpack the example: %v\n%s", err, out)
	}
	for _, n := range nodes {
		p.list(t, n.Name, n, "")
	}
	return p
}

func (p *playbook) useVersion(t *testing.T, v string) {
	p.vars["relevo_version"] = v
	p.vars["relevo_package_dir"] = filepath.Dir(debFile(t, v))
}

// set changes a key of relevo_settings; nil deletes it.
func (p *playbook) set(key string, value any) {
	settings := p.vars["relevo_settings"].(map[string]any)
	if settings[key] = value; value == nil {
		delete(settings, key)
	}
}

// list puts a host into the inventory, in the place of one with that name, and lets the owner log in.
func (p *playbook) list(t *testing.T, name string, n *node, vars string) {
	key, err := os.ReadFile(p.dir + "/key.pub")
	ok(t, err)
	ok(t, n.WriteFile(stepContext(t), "/home/"+hosts.SSHUser+"/.ssh/authorized_keys", key, 0o644))
	entry := inventoryHost{name, n, vars}
	if i := slices.IndexFunc(p.inventory, func(h inventoryHost) bool { return h.name == name }); i >= 0 {
		p.inventory[i] = entry
		return
	}
	p.inventory = append(p.inventory, entry)
}

// command returns the command of the manual.
func (p *playbook) command(t *testing.T) []string {
	command, err := p.core(t.Context(), os.Stderr)
	ok(t, err)
	if other := os.Getenv("RELEVO_TEST_ANSIBLE"); other != "" {
		command = []string{other}
	}
	return append(command, strings.Fields(manualLines(t, "ansible.md", "Ansible")[0])[1:]...)
}

// writeFiles edits the example's two files.
func (p *playbook) writeFiles(t *testing.T) {
	inventory := "[relevo]\n"
	for _, h := range p.inventory {
		inventory += fmt.Sprintf("%s ansible_host=%s %s\n", h.name, h.node.IP, h.vars)
	}
	ok(t, os.WriteFile(p.dir+"/inventory.ini", []byte(inventory), 0o600))
	site, err := os.ReadFile(p.dir + "/site.yml")
	ok(t, err)
	site, _, _ = bytes.Cut(site, []byte("  serial:"))
	if p.serial > 0 {
		site = fmt.Appendf(site, "  serial: %d\n", p.serial)
	}
	ok(t, os.WriteFile(p.dir+"/site.yml", site, 0o600))
}

// start starts ansible-playbook. end waits for it, or with kill ends it at once, and returns its output and exit code.
func (p *playbook) start(t *testing.T, args ...string) (end func(kill bool) (string, int)) {
	p.writeFiles(t)
	vars, err := json.Marshal(p.vars)
	ok(t, err)
	// A connection to a host that has lost its power since must not be used again.
	sockets, err := os.MkdirTemp(p.dir, "")
	ok(t, err)
	command := slices.Concat(p.command(t), []string{"-vvv", "-e", string(vars)}, args)
	cmd := exec.CommandContext(within(t, 15*time.Minute), command[0], command[1:]...)
	cmd.Stdin = strings.NewReader(hosts.SudoPassword + "\n")
	cmd.Dir = p.dir
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + p.dir, "LC_ALL=C.UTF-8", "ANSIBLE_HOME=" + p.dir, "ANSIBLE_LOCAL_TEMP=" + p.dir, "ANSIBLE_NOCOLOR=1",
		"ANSIBLE_REMOTE_USER=" + hosts.SSHUser, "ANSIBLE_PRIVATE_KEY_FILE=key", "ANSIBLE_SSH_CONTROL_PATH_DIR=" + sockets,
		"ANSIBLE_SSH_ARGS=-F none -o ControlMaster=auto -o ControlPersist=15 -o ServerAliveInterval=5 -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null",
		"ANSIBLE_PIPELINING=1", "ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3",
		"ANSIBLE_BECOME_EXE=/usr/bin/sudo", // Some hosts have a stand-in for it.
	}
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Without a terminal, the password is read from the standard input.
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	begin := time.Now()
	ok(t, p.lab.Do(cmd.Start))
	return func(kill bool) (string, int) {
		if kill {
			ok(t, cmd.Cancel())
		}
		_ = cmd.Wait() // The caller judges the exit code.
		text, code := out.String(), cmd.ProcessState.ExitCode()
		t.Logf("ansible-playbook %s: exit code %d after %.0f s\n%s", strings.Join(args, " "), code, time.Since(begin).Seconds(),
			strings.Join(recapLine.FindAllString(text, -1), "\n"))
		if token := anyToken.FindString(text); token != "" {
			t.Errorf("it has printed the token %s", token)
		}
		if warning := deprecation.FindString(text); warning != "" {
			t.Errorf("a later ansible-core will refuse the role: %s", warning)
		}
		return text, code
	}
}

// play runs the playbook, checks its exit code and that it says a text, and reports whether it has changed anything.
func (p *playbook) play(t *testing.T, code int, says string, args ...string) (changed bool) {
	t.Helper()
	out, got := p.start(t, args...)(false)
	if got != code || !strings.Contains(out, says) {
		lines := slices.DeleteFunc(strings.Split(out, "\n"), func(line string) bool {
			isNoise := func(prefix string) bool { return strings.HasPrefix(line, prefix) }
			return slices.ContainsFunc([]string{"<", "task path", "Using module", "Pipelining", "redirecting"}, isNoise)
		})
		if i := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, "FAILED!") }); i >= 0 {
			lines = lines[:min(len(lines), i+100)]
		}
		t.Fatalf("want exit code %d and %q:\n%s", code, says, strings.Join(lines[max(0, len(lines)-200):], "\n"))
	}
	return slices.ContainsFunc(recapLine.FindAllStringSubmatch(out, -1), func(m []string) bool { return m[1] != "0" })
}

// converge runs the playbook twice. The first run has to leave a cluster that would survive its master, and the second
// must change nothing. No write may be lost.
func (p *playbook) converge(t *testing.T, args ...string) {
	t.Helper()
	if !p.play(t, 0, "", args...) {
		t.Error("the first run has changed nothing")
	}
	before := p.state(t)
	if p.play(t, 0, "", args...) {
		t.Error("the second run reports a change")
	}
	p.checkState(t, before)
	if p.writer != nil {
		p.checkWrites(t)
	}
}

// preview runs the playbook with --check, which has to announce changes, and make none.
func (p *playbook) preview(t *testing.T, args ...string) {
	t.Helper()
	before := p.state(t)
	if !p.play(t, 0, "", append(args, "--check", "--diff")...) {
		t.Error("--check announces no change")
	}
	p.checkState(t, before)
}

// interrupt runs the playbook until a script succeeds on a host.
func (p *playbook) interrupt(t *testing.T, n *node, script string) {
	t.Helper()
	end := p.start(t)
	err := hosts.Until(within(t, 5*time.Minute), "`"+script+"` to succeed", func(ctx context.Context) error {
		_, err := n.Script(ctx, script)
		return err
	})
	end(true)
	ok(t, err)
}

// state returns, for each host that is on, what a run may change.
func (p *playbook) state(t *testing.T) map[string]string {
	all := map[string]string{}
	for _, h := range p.inventory {
		if h.node.On() {
			all[h.name] = h.node.must(t, `find /usr/bin/relevo /etc/relevo/relevo.yaml /etc/relevo/relevo.d /etc/relevo/pki/node.crt /etc/rancher/k3s /var/cache/relevo-ansible -type f -printf '%p %C@\n' 2>/dev/null | sort
				systemctl show -P MainPID relevo`)
		}
	}
	return all
}

func (p *playbook) checkState(t *testing.T, before map[string]string) {
	t.Helper()
	if after := p.state(t); !maps.Equal(before, after) {
		t.Errorf("the hosts have changed from\n%v\nto\n%v", before, after)
	}
}

// write starts a client on the third host, which no test switches off. It writes slowly, since it runs for minutes.
func (p *playbook) write() {
	p.writer = p.startWriterWith("ansible", 100*time.Millisecond, p.configMapCreator(hosts.VIP, p.nodes[2]))
}

// checkWrites looks for the writes that were acknowledged so far. The client goes on.
func (p *playbook) checkWrites(t *testing.T) {
	t.Helper()
	p.writer.waitFor(t, 5, time.Minute)
	p.writer.mu.Lock()
	sofar := &writer{acked: slices.Clone(p.writer.acked), errs: p.writer.errs, gap: p.writer.gap}
	p.writer.mu.Unlock()
	if lost := p.check(sofar, p.nodes[2]); len(lost) > 0 {
		t.Errorf("%d acknowledged writes are lost, first %v", len(lost), lost[0])
	}
}

// checkJournals looks for tokens where sudo logs its command lines, and Ansible the arguments of its modules.
func (p *playbook) checkJournals(t *testing.T) {
	for _, h := range p.inventory {
		journal, err := h.node.Journal(stepContext(t))
		ok(t, err)
		if token := anyToken.FindString(journal); token != "" {
			t.Errorf("the journal of %s has the token %s", h.name, token)
		}
	}
	if !anyToken.MatchString(p.nodes[1].must(t, "relevo token create --quiet")) {
		t.Error("this test would not recognize a token")
	}
}

// checkTurns checks that each agent has restarted after the one before it was back, and the master's last. The hosts
// share a clock.
func (p *playbook) checkTurns(t *testing.T, master string) {
	t.Helper()
	type absence struct {
		name     string
		from, to int64
	}
	var all []absence
	for _, h := range p.inventory {
		a := absence{name: h.name}
		_, err := fmt.Sscan(h.node.must(t, "for at in Exit Enter; do systemctl show -P Active${at}TimestampMonotonic relevo; done"), &a.from, &a.to)
		ok(t, err)
		all = append(all, a)
	}
	slices.SortFunc(all, func(x, y absence) int { return int(x.from - y.from) })
	for i, a := range all {
		if a.from == 0 || (i > 0 && a.from < all[i-1].to) || (a.name == master) != (i == len(all)-1) {
			t.Fatalf("the agents were away at these times: %v", all)
		}
	}
}

// checkStandbys waits until so many hosts are ready to take over.
func (p *playbook) checkStandbys(t *testing.T, want int) {
	t.Helper()
	p.nodes[2].waitPrints(t, `relevo status -o json | grep -o '"ready": *true' | wc -l`, fmt.Sprint(want))
}

// insertCard boots a new host with the address of a dead one, and its name in the inventory.
func (p *playbook) insertCard(t *testing.T, card, dead *node, vars string) {
	ok(t, card.Readdress(stepContext(t), dead.IP))
	ok(t, card.Boot(stepContext(t)))
	i := slices.IndexFunc(p.inventory, func(h inventoryHost) bool { return h.node == dead })
	p.list(t, p.inventory[i].name, card, vars)
	// The owner's machine remembers the hardware address of the dead host for a while.
	ok(t, hosts.Until(within(t, 2*time.Minute), "sshd on the new card", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		conn, err := p.lab.DialContext(ctx, "tcp", card.IP.String()+":22")
		if err != nil {
			return err
		}
		return conn.Close()
	}))
}

// step runs a subtest, unless one before it has failed.
func (p *playbook) step(name string, f func(*testing.T)) {
	if !p.t.Failed() {
		p.run(name, f)
	}
}

// slowStep is a step that .ci/run leaves to a shard.
func (p *playbook) slowStep(name string, f func(*testing.T)) {
	if !leavesOut(p.t, name) {
		p.step(name, f)
	}
}
