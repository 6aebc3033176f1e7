package addons_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/cmd/relevo/cli"
	"relevo.dev/relevo/test/testcluster"
)

// readingCommands change nothing but the files that they are told to write, and the records of checks.
var readingCommands = []string{
	"access list", "app", "app ca", "app check", "app log", "backup check", "backup list", "backup open", "bugreport", "config check",
	"config show", "deploy status", "diff-lost", "doctor", "domain", "domain list", "explain", "health", "history",
	"kubernetes endpoint", "kubernetes rbac", "kubernetes token", "members", "notify", "notify list", "rotate status", "services",
	"status", "token list", "top", "update status", "version", "vip status", "volume", "web", "workloads",
}

// repeatedElsewhere has the changing commands that TestRepeatedCommands cannot run, by what its hosts lack.
var repeatedElsewhere = map[string][]string{
	"files and systemd": {"init", "join", "rename", "backup key", "backup prune", "restore", "web login"},
	"a second cluster":  {"domain accept"},
	"a lost quorum":     {"recover"},
	"root steps that have an effect": {
		"deploy k3s", "update", "upgrade k3s", "vip set", "reboot", "poweroff",
	},
	"Kubernetes": {
		"kubernetes config", "kubernetes endpoint move", "kubernetes endpoint restore", "workloads protect", "workloads accept-loss",
		"app install", "app update", "app stop", "app start", "app move", "app copy", "app restore", "app remove",
		"volume protect", "volume unprotect", "volume move", "volume copy", "volume restore", "volume cancel", "volume adopt",
	},
}

// effect is what two runs of a command report as "changed".
type effect [2]bool

var (
	once   = effect{true, false}
	always = effect{true, true}
	never  = effect{false, false} // the cluster is like that from the start
)

// repeatedCommands are run in this order. DIR stands for a directory with the configuration nightly.yaml.
var repeatedCommands = []struct {
	line   string
	effect effect
}{
	{"pause --why test", once},
	{"resume", once},
	{"switchover n2 --dry-run", always},
	{"switchover n2", once},
	{"switchover n2 --dry-run", never},
	{"step-down n1", once},
	{"failover n1", never},
	{"acknowledge", once},
	{"replica verify n2", never},
	{"rehearse n2", never},
	{"token create", always},
	{"token revoke --all", once},
	{"token create", always},
	{"rotate tokens", once},
	{"rotate ca --finish", never},
	{"rotate ca --cancel", never},
	{"invite n9 --config DIR/nightly.yaml", always},
	{"promote m4", once},
	{"demote m4", once},
	{"restrict --yes", never},
	{"access create laptop -f DIR/laptop", once},
	{"access revoke laptop", once},
	{"notify add http://10.0.0.200/hook", once},
	{"notify test", always},
	{"notify remove 10.0.0.200", once},
	{"domain invite --as school", always},
	{"domain revoke school", once},
	{"backup /media/usb --nightly --config DIR/nightly.yaml", never},
	{"backup forget", never},
	{"deploy undo m5 --yes", never},
	{"deploy stop", never},
	{"update stop", never},
	{"vip stop", never},
	{"rotate gossip-key", always},
	{"lost m4", once},
	{"remove m4 --off", once},
	{"leave", once},
}

func commandTree() *cobra.Command {
	return cli.NewRootCommand(&cli.App{Addons: addons.All(), Env: func(string) string { return "" }})
}

// TestEveryCommandIsDeclared fails for a new command until it is listed above.
func TestEveryCommandIsDeclared(t *testing.T) {
	root := commandTree()
	changes := map[*cobra.Command]bool{}
	declare := func(line string, changing bool) {
		cmd, _, err := root.Find(strings.Fields(line))
		if err != nil || !strings.HasPrefix("relevo "+line, cmd.CommandPath()) {
			t.Fatalf("%q is no command: %v", line, err)
		}
		changes[cmd] = changing
	}
	for _, line := range readingCommands {
		declare(line, false)
	}
	for _, c := range repeatedCommands {
		declare(c.line, true)
	}
	for _, lines := range repeatedElsewhere {
		for _, line := range lines {
			declare(line, true)
		}
	}
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		if cmd.Hidden || cmd.GroupID == "systemd" || cmd.Name() == "help" || cmd.Name() == "completion" { // Programs run these.
			return
		}
		changing, declared := changes[cmd]
		onlyGroups := cmd.HasSubCommands() && !cli.IsChanging(cmd)
		if !declared && !onlyGroups {
			t.Errorf("%s: list it in readingCommands, or build it with App.Changing and list it in repeatedCommands", cmd.CommandPath())
		} else if changing != cli.IsChanging(cmd) || (changing && cmd.ParseFlags([]string{"-o", "json"}) != nil) {
			t.Errorf("%s is listed as changing: %v, and built as changing: %v", cmd.CommandPath(), changing, cli.IsChanging(cmd))
		}
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(root)
}

// console runs commands as an admin of a cluster.
type console struct {
	t      *testing.T
	client *api.Client
	dir    string
}

func (c console) run(line string) (code int, stdout, stderr string) {
	var out, errs strings.Builder
	a := &cli.App{Addons: addons.All(), Stdout: &out, Stderr: &errs, Now: time.Now, Env: func(string) string { return "" }}
	a.Connect = func() *api.Client { return c.client }
	code = cli.Run(c.t.Context(), strings.Fields(strings.ReplaceAll(line, "DIR", c.dir)), a)
	return code, out.String(), errs.String()
}

// wantChanged checks that a command succeeds, and prints exactly one object with that value of "changed".
func (c console) wantChanged(line string, want bool) {
	c.t.Helper()
	code, stdout, stderr := c.run(line + " -o json")
	var result struct{ Changed *bool }
	if err := json.Unmarshal([]byte(stdout), &result); code != cli.ExitOK || err != nil || result.Changed == nil || *result.Changed != want {
		c.t.Errorf("relevo %s: exit code %d, want changed: %v\n%s%s", line, code, want, stdout, stderr)
	}
}

// TestRepeatedCommands runs each command twice in a row, on a server that does not vote.
func TestRepeatedCommands(t *testing.T) {
	founded(t, "n1 n2 v3 m4 m5+", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(5)
		w.Keyed()
		_, stop := newOwner(w, "10.0.0.200")
		defer stop()
		n1, m5 := w.Host("n1"), w.Host("m5")
		admin := api.AccessRequest{Name: "ann", Role: api.Admin, Seconds: 86400}
		c := console{t, testcluster.AccessClient(t, w, "n1", admin, "m5"), t.TempDir()}
		text := fmt.Sprintf("cluster: %s\nnode: n1\npeer: {pki_dir: %q}\ngossip: {key_file: %q}\nbackup: {folder: /media/usb}\n",
			n1.Config.Cluster, n1.Config.Peer.PKIDir, n1.Config.Gossip.KeyFile)
		if err := os.WriteFile(filepath.Join(c.dir, "nightly.yaml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		agreed := func() string {
			s := w.Host(n1.Arbiter()).State()
			return fmt.Sprint(s.Term, s.Pause.Phase == quorum.Paused, s.Ack, s.Access, s.Trust.Tokens, s.Trust.Removed)
		}
		for _, typo := range []string{"remove m6", "switchover n6", "token revoke AAAAAAAA", "notify remove abcdef", "domain revoke shcool"} {
			if code, stdout, _ := c.run(typo + " -o json"); code != cli.ExitError || stdout != "" {
				t.Errorf("relevo %s: exit code %d\n%s", typo, code, stdout)
			}
		}
		for _, command := range repeatedCommands {
			if command.line == "lost m4" {
				w.Host("m4").Crash()
				w.Missed("m4")
			}
			time.Sleep(30 * time.Second) // The cluster settles.
			c.wantChanged(command.line, command.effect[0])
			switch command.line {
			case "rotate gossip-key": // One rotation runs at a time.
				time.Sleep(time.Minute)
			case "leave": // A host that has left answers only on its socket.
				w.Until(time.Minute, "m5 stays away", func() bool { return m5.Agent.Removed() != nil })
				if done, err := m5.Agent.Removed().Do(t.Context(), api.Order{Verb: api.VerbLeave}); err != nil || !done.Unchanged {
					t.Errorf("a second leave: %+v, %v", done, err)
				}
				continue
			}
			before := agreed()
			c.wantChanged(command.line, command.effect[1])
			if command.effect != once {
				continue
			}
			if _, stdout, _ := c.run(command.line); !slices.Contains(strings.Split(stdout, "\n"), "Nothing was changed.") {
				t.Errorf("relevo %s does not say that nothing was changed:\n%s", command.line, stdout)
			}
			if after := agreed(); after != before {
				t.Errorf("a repeated `relevo %s` has changed\n%s\nto\n%s", command.line, before, after)
			}
		}
	})
}

func TestRepeatedDomainAccept(t *testing.T) {
	alone(t, func(t *testing.T, w *testcluster.World, home *testcluster.Host) {
		school := newDomain(w, "school", 1, "vs1")[0]
		admin := api.AccessRequest{Name: "ann", Role: api.Admin, Seconds: 86400}
		c := console{t, testcluster.AccessClient(t, w, home.Name, admin, home.Name), t.TempDir()}
		line := "domain accept " + inviteDomain(school, "").Domain.Line
		c.wantChanged(line, true)
		c.wantChanged(line, false)
		time.Sleep(2 * time.Minute) // The invitation expires.
		c.wantChanged(line, false)
	})
}
