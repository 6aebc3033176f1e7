//go:build e2e && booted

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const (
	// boardStep limits one step on an emulated board, which gets only a part of a busy machine's core.
	boardStep = 15 * time.Minute
	// boardBehind is how late a board's clock is at each boot: its card was written that long ago.
	boardBehind = 150 * 24 * time.Hour
)

// armhfDeb and arm64Deb build the packages for boards, once. The others lie beside the one that they return.
var (
	armhfDeb = boardDeb("armhf", "armhf:arm:6 armel:arm:6")
	arm64Deb = boardDeb("arm64", "arm64:arm64:")
)

func boardDeb(arch, arches string) func() (string, error) {
	return sync.OnceValues(func() (string, error) {
		dist, err := filepath.Abs("../../.cache/deb-" + arch)
		if err != nil {
			return "", err
		}
		out, err := exec.Command("make", "-C", "../..", "deb", "VERSION="+version, "DIST="+dist, "DEB_ARCHES="+arches).CombinedOutput()
		if err != nil {
			return "", fmt.Errorf("make deb: %w\n%s", err, out)
		}
		return filepath.Join(dist, "relevo_"+version+"_"+arch+".deb"), nil
	})
}

// board is an emulated board with relevo. Its methods fail the test.
type board struct {
	*hosts.Board
	t *testing.T
}

// newBoard returns a board that is off, with the package installed by apt. machine is what uname has to say.
// More packages are left in /root.
func newBoard(t *testing.T, lab *hosts.Lab, m hosts.Model, machine string, more ...string) *board {
	t.Helper()
	build, arch := armhfDeb, "armhf"
	if m == hosts.ARM64 {
		build, arch = arm64Deb, "arm64"
	}
	file, err := build()
	ok(t, err)
	deb, err := os.ReadFile(file)
	ok(t, err)
	added, err := lab.AddBoard(within(t, 2*boardStep), "pi", m, time.Now().Add(-boardBehind))
	ok(t, err)
	b := &board{added, t}
	t.Cleanup(b.logFailure)

	// The emulated USB would need a minute for the package.
	ok(t, b.WriteBootFile(stepContext(t), "package.deb", deb))
	for _, name := range more {
		deb, err := os.ReadFile(filepath.Join(filepath.Dir(file), name))
		ok(t, err)
		ok(t, b.WriteBootFile(stepContext(t), name, deb))
	}
	ok(t, b.Boot(within(t, boardStep)))
	if got := b.sh("uname -m"); got != machine {
		t.Fatalf("the board is %s, want %s", got, machine)
	}
	begin := time.Now()
	b.sh("cd /boot/firmware; apt-get install -y -q ./package.deb; rm package.deb; find . -name '*.deb' -exec mv {} /root \\;")
	t.Logf("installed on %s in %.1f s", machine, time.Since(begin).Seconds())
	if got := b.sh(`dpkg-query -W -f '${Architecture} ${Status}' relevo`); got != arch+" install ok installed" {
		t.Fatalf("dpkg says %q", got)
	}
	ok(t, b.Shutdown(within(t, boardStep)))
	return b
}

// logFailure prints the board's console and journal if the test has failed.
func (b *board) logFailure() {
	if !b.t.Failed() {
		return
	}
	// The context of the test has ended already.
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	journal, err := b.Script(ctx, "journalctl --no-pager -q -n 100")
	b.t.Logf("--- %s, its console\n%s\n--- its journal (%v)\n%s", b.Name, b.Console(40), err, journal)
}

// sh runs a script, and returns its output without the last line's end.
func (b *board) sh(script string) string {
	b.t.Helper()
	out, err := b.Script(within(b.t, boardStep), script)
	if err != nil {
		b.t.Fatalf("%v\n%s", err, out)
	}
	return strings.TrimSpace(out)
}

// ask is node.ask on a board.
func (b *board) ask(ctx context.Context, v any, command string) error {
	out, err := b.Script(ctx, "relevo "+command+" -o json")
	var exit *hosts.ExitError
	if err != nil && !(errors.As(err, &exit) && exit.Code == 3) {
		return err
	}
	return json.Unmarshal([]byte(out), v)
}

// waitStatus waits until the board's own status is as wanted.
func (b *board) waitStatus(what string, wanted func(api.Status) bool) (s api.Status) {
	b.t.Helper()
	ok(b.t, hosts.Until(within(b.t, boardStep), b.Name+" to say "+what, func(ctx context.Context) error {
		s = api.Status{}
		err := b.ask(ctx, &s, "status")
		if err == nil && !wanted(s) {
			err = fmt.Errorf("it says %+v, with the master %+v", s, s.Master)
		}
		return err
	}))
	return s
}

// joinByCard puts a token onto the boot partition and switches the board on. Nothing is typed there.
func (b *board) joinByCard(c *cluster, member *node) (token string) {
	t := b.t
	t.Helper()
	token = c.newToken(member)
	ok(t, b.WriteBootFile(stepContext(t), "relevo-join.txt", []byte("# for the shed\r\n"+token+"\r\n")))
	ok(t, b.Boot(within(t, boardStep)))
	theirs, err := member.status(stepContext(t))
	ok(t, err)
	b.waitStatus("that it is a member", func(s api.Status) bool {
		return s.Node == b.Name && s.ClusterID == theirs.ClusterID && s.Quorum.HaveQuorum
	})
	if got := b.sh("findmnt -no FSTYPE /boot/firmware"); got != "vfat" {
		t.Errorf("the boot partition is %q, want vfat", got)
	}
	now, err := strconv.ParseInt(b.sh("date +%s"), 10, 64)
	ok(t, err)
	if behind := time.Since(time.Unix(now, 0)); behind < boardBehind-24*time.Hour {
		t.Errorf("the board's clock is only %v behind", behind)
	}
	return token
}

// checkCard checks what a person finds on the boot partition of a board that has joined and is off.
func (b *board) checkCard(token string) {
	t := b.t
	t.Helper()
	files, err := b.BootFiles(stepContext(t))
	ok(t, err)
	if !slices.Equal(files, []string{"relevo-join.log"}) {
		t.Fatalf("the boot partition has %q, want only relevo-join.log", files)
	}
	log, err := b.ReadBootFile(stepContext(t), "relevo-join.log")
	ok(t, err)
	if !strings.Contains(log, "joined; relevo-join.txt was overwritten and deleted") || strings.Contains(log, token) {
		t.Errorf("relevo-join.log does not say that the board joined, or has the token: %q", log)
	}
}

// checkUnits checks that no unit has failed, and that the agent runs in its sandbox since its first start.
func (b *board) checkUnits() {
	b.t.Helper()
	if failed := b.sh("systemctl list-units --failed --plain --no-legend"); failed != "" {
		b.t.Errorf("units have failed: %s", failed)
	}
	// The kernel is asked, because systemd skips a protection that the machine lacks.
	shown := b.sh(`systemctl show -p ActiveState,NRestarts relevo.service
agent=/proc/$(systemctl show -p MainPID --value relevo.service)
sed -nE 's/^(Seccomp|NoNewPrivs|CapEff):\s*/\1=/p' $agent/status
awk '$5 == "/usr" { print "usr=" substr($6, 1, 2) }' $agent/mountinfo`)
	const capabilities = "CapEff=0000000000005400" // NET_ADMIN, NET_BIND_SERVICE, IPC_LOCK; with cgroup.kill it needs no KILL
	for _, want := range []string{"ActiveState=active", "NRestarts=0", "Seccomp=2", "NoNewPrivs=1", capabilities, "usr=ro"} {
		if !containsField(shown, want) {
			b.t.Errorf("the agent has no %s: %q", want, shown)
		}
	}
}
