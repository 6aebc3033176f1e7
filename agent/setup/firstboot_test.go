package setup

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf16"

	"relevo.dev/relevo/agent/cluster/peer"
)

// aToken returns the first host of a new cluster, and a token of that cluster.
func aToken(t *testing.T) (b box, token string) {
	t.Helper()
	b = newBox(t)
	b.must("", "init", "--cluster", "home", "--node", "n1")
	id, err := peer.Load(b.path("etc/pki"))
	if err != nil {
		t.Fatal(err)
	}
	return b, peer.NewToken(id).String()
}

// card is a firstboot on a board with a boot partition. It records what was done.
type card struct {
	FirstBoot
	boot, etc string
	journal   bytes.Buffer
	tries     []joinFile
	started   int
	readied   int
}

func newCard(t *testing.T, files map[string]string) *card {
	t.Helper()
	dir := t.TempDir()
	c := &card{boot: filepath.Join(dir, "boot"), etc: filepath.Join(dir, "etc")}
	for _, d := range []string{c.boot, c.etc} {
		if err := os.Mkdir(d, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for f, text := range files {
		if err := os.WriteFile(filepath.Join(c.boot, f), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	c.FirstBoot = FirstBoot{dirs: []string{filepath.Join(dir, "none"), c.boot}, paths: Paths{Config: filepath.Join(c.etc, "relevo.yaml")}, out: &c.journal, now: func() time.Time { return now },
		ready:  func() { c.readied++ },
		joined: func(string) bool { return false },
		join:   func(_ context.Context, _ io.Writer, j joinFile) error { c.tries = append(c.tries, j); return nil },
		start:  func(context.Context) error { c.started++; return nil },
	}
	return c
}

func (c *card) has(file string) bool {
	_, err := os.Lstat(filepath.Join(c.boot, file))
	return err == nil
}

func (c *card) log() string {
	b, _ := os.ReadFile(filepath.Join(c.boot, bootLog))
	return string(b)
}

// TestFirstboot checks that the files of a new card are used, that the secret is deleted and never
// logged, and that a mistake is tried and logged once.
func TestFirstboot(t *testing.T) {
	_, token := aToken(t)
	const conf = "cluster: home\nnode: n2\n"
	for name, c := range map[string]struct {
		files   map[string]string
		fails   error
		joins   bool
		stays   bool // the secret is still on the card
		log     string
		config  string
		started int
		mistake bool
	}{
		"nothing":                               {},
		"a token":                               {files: map[string]string{bootJoin: "# from the kitchen\r\n\r\n" + token + "\r\n"}, joins: true, log: "joined;", started: 1},
		"used up":                               {files: map[string]string{bootJoin: token}, fails: errors.New("the token " + token + " was used up"), joins: true, stays: true, log: "not joined: the token … was used up", mistake: true},
		"mistyped":                              {files: map[string]string{bootJoin: strings.Replace(token, "-", "U", 1)}, stays: true, log: "not joined: " + bootJoin + ": ", mistake: true},
		"cut off":                               {files: map[string]string{bootJoin: token[:len(token)-4]}, stays: true, log: "not joined: " + bootJoin + ": ", mistake: true},
		"only comments":                         {files: map[string]string{bootJoin: "# here\n"}, stays: true, log: "holds no token", mistake: true},
		"too long":                              {files: map[string]string{bootJoin: strings.Repeat("x", maxBootFile+1)}, stays: true, log: "not a regular file of at most", mistake: true},
		"a configuration":                       {files: map[string]string{bootConfig: "\xef\xbb\xbfcluster: home\r\nnode: n2\r\n"}, log: "relevo.yaml was moved to", config: conf},
		"both":                                  {files: map[string]string{bootConfig: conf, bootJoin: token}, joins: true, log: "joined;", config: conf, started: 1},
		"a bad one":                             {files: map[string]string{bootConfig: "cluster: My Home\n", bootJoin: token}, stays: true, log: "not valid", mistake: true},
		"another":                               {files: map[string]string{bootConfig: conf, bootJoin: token, "../etc/relevo.yaml": "cluster: old\n"}, stays: true, log: "already", config: "cluster: old\n", mistake: true},
		"power was cut after the configuration": {files: map[string]string{bootConfig: conf, bootJoin: token, "../etc/relevo.yaml": conf}, joins: true, log: "joined;", config: conf, started: 1},
		"another's ending":                      {files: map[string]string{"relevo-join.rtf": token}, log: "relevo-join.rtf is not used: the token belongs into relevo-join.txt"},
		"two that may be meant":                 {files: map[string]string{"relevo-join (1).txt": token, "Relevo-Join.txt": token}, log: "Relevo-Join.txt, relevo-join (1).txt: one of them can be relevo-join.txt", mistake: true},
		"power was cut in the overwriting":      {files: map[string]string{bootJoin: "#############"}, log: "joined;", started: 1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newCard(t, c.files)
			if c.fails != nil {
				f.join = func(_ context.Context, _ io.Writer, j joinFile) error { f.tries = append(f.tries, j); return c.fails }
			}
			if ok := f.Run(t.Context()); ok == c.mistake || (f.readied == 1) != ok {
				t.Errorf("without a mistake: %t, said %d times that it is ready", ok, f.readied)
			}
			if log := f.log(); !strings.Contains(log, c.log) || (c.log == "") != (log == "") || c.mistake && strings.Count(log, "\n") != 1 {
				t.Errorf("the log says %q", log)
			}
			for group := range strings.SplitSeq(token, "-") {
				if strings.Contains(f.log()+f.journal.String(), group) {
					t.Errorf("the token is told: %q %q", f.log(), &f.journal)
				}
			}
			if joins := len(f.tries) == 1 && f.tries[0].secret == token; joins != c.joins || f.started != c.started || f.has(bootJoin) != c.stays {
				t.Errorf("joined with %q, started %d times, secret there: %v", f.tries, f.started, f.has(bootJoin))
			}
			if b, _ := os.ReadFile(f.paths.Config); string(b) != c.config {
				t.Errorf("the configuration is %q", b)
			}
		})
	}
}

// TestFirstbootNames uses files whose names Windows, browsers and phones have changed.
func TestFirstbootNames(t *testing.T) {
	_, token := aToken(t)
	for _, name := range []string{"relevo-join.txt.txt", "RELEVO-JOIN.TXT", "Relevo-join.txt", "relevo-join", "relevo_join.txt", "relevo-join (1).txt", "relevo-join - Kopie.txt"} {
		f := newCard(t, map[string]string{name: token})
		if ok := f.Run(t.Context()); !ok || len(f.tries) != 1 || f.has(name) || !strings.Contains(f.log(), "joined; "+name+" was overwritten and deleted") {
			t.Errorf("%s: without a mistake: %t, %d tries, the log says %q", name, ok, len(f.tries), f.log())
		}
	}
	for _, name := range []string{"relevo.yaml.txt", "relevo.yml", "RELEVO.YAML", "relevo (1).yaml"} {
		f := newCard(t, map[string]string{name: "# K\xfcche\r\ncluster: home\r\nnode: n2\r\n"})
		ok := f.Run(t.Context())
		if b, _ := os.ReadFile(f.paths.Config); !ok || f.has(name) || string(b) != "# K\uFFFDche\ncluster: home\nnode: n2\n" {
			t.Errorf("%s: without a mistake: %t, the configuration is %q, the log says %q", name, ok, b, f.log())
		}
	}
	f := newCard(t, map[string]string{"relevo.bak": ""})
	for range 2 {
		f.Run(t.Context())
	}
	if strings.Count(f.log(), "\n") != 1 {
		t.Errorf("the log says %q", f.log())
	}
}

// TestFirstbootWaits checks that the boot continues while no member answers, and that the host
// tries again but logs this once.
func TestFirstbootWaits(t *testing.T) {
	_, token := aToken(t)
	f := newCard(t, map[string]string{bootJoin: token})
	synctest.Test(t, func(t *testing.T) {
		f.join = func(_ context.Context, _ io.Writer, j joinFile) error {
			if f.tries = append(f.tries, j); len(f.tries) < 5 {
				return fmt.Errorf("%w: port %d", peer.ErrNobody, len(f.tries))
			}
			return nil
		}
		if ok := f.Run(t.Context()); !ok || len(f.tries) != 5 || f.readied == 0 || f.has(bootJoin) {
			t.Errorf("without a mistake: %t after %d tries", ok, len(f.tries))
		}
		if log := f.log(); strings.Count(log, "\n") != 2 || !strings.Contains(log, "tries again") {
			t.Errorf("the log says %q", log)
		}
	})
}

// TestFirstbootReadOnly checks that a host joins even if its card has become read-only.
func TestFirstbootReadOnly(t *testing.T) {
	_, token := aToken(t)
	f := newCard(t, map[string]string{bootConfig: "cluster: home\nnode: n2\n", bootJoin: token})
	// A directory cannot be overwritten like a file, not even by root.
	f.join = func(_ context.Context, _ io.Writer, j joinFile) error {
		path := filepath.Join(f.boot, bootJoin)
		return errors.Join(os.Remove(path), os.Mkdir(path, 0o755))
	}
	if ok := f.Run(t.Context()); ok || f.started != 1 || !strings.Contains(f.log(), "delete it by hand") {
		t.Errorf("without a mistake: %t, started %d times: %q", ok, f.started, f.log())
	}
	f = newCard(t, map[string]string{bootJoin: token})
	f.join = func(context.Context, io.Writer, joinFile) error { return os.RemoveAll(f.boot) } // the card was taken out
	if ok := f.Run(t.Context()); !ok || f.started != 1 {
		t.Errorf("without a mistake: %t, started %d times: %s", ok, f.started, &f.journal)
	}
}

// TestFirstbootAgain checks that a host does not join again if the power failed before the secret
// was deleted: the members would refuse it. A host that has left joins again.
func TestFirstbootAgain(t *testing.T) {
	a, token := aToken(t)
	n2 := newBox(t)
	invitation := a.must("", "invite", "n2")
	n2.must(invitation, "join", "-")
	_, foreign := aToken(t)
	at := func(b box) Paths {
		return Paths{Config: b.path("etc/relevo.yaml"), PKI: b.path("etc/pki"), Gossip: b.path("etc/gossip.key"), Data: b.path("lib")}
	}
	left := func() {
		was, _ := peer.Earlier(n2.path("etc/pki"), n2.path("etc/gossip.key"))
		if err := errors.Join(os.MkdirAll(n2.path("lib"), 0o755), os.WriteFile(n2.path("lib/departed"), []byte(hex.EncodeToString(was.Key)+"\n"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name, secret string
		at           box
		joined       bool
	}{{"a new host", token, newBox(t), false}, {"its token", token, n2, true}, {"its invitation", invitation, n2, true}, {"another's invitation", a.must("", "invite", "n3"), n2, false},
		{"another cluster's", foreign, n2, false}} {
		if got := joinedBefore(at(c.at), c.secret); got != c.joined {
			t.Errorf("%s: %v", c.name, got)
		}
	}
	if left(); joinedBefore(at(n2), token) {
		t.Error("it has left, and does not join again")
	}
	f := newCard(t, map[string]string{bootJoin: token})
	f.joined = func(secret string) bool { return secret == token }
	if ok := f.Run(t.Context()); !ok || len(f.tries) != 0 || f.started != 1 || f.has(bootJoin) {
		t.Errorf("without a mistake: %t, joined %d times, started %d times: %s", ok, len(f.tries), f.started, &f.journal)
	}
}

// utf16LE encodes a text as PowerShell writes it to a file.
func utf16LE(s string) string {
	out := []byte("\xff\xfe")
	for _, u := range utf16.Encode([]rune(s)) {
		out = binary.LittleEndian.AppendUint16(out, u)
	}
	return string(out)
}

// TestReadJoinFile reads what people copy into the file, as various programs save it.
func TestReadJoinFile(t *testing.T) {
	a, token := aToken(t)
	printed := "On the new host:\n\n  sudo relevo join " + token + "\n\nThe token is good until 2026-12-19T15:00:00Z, for one host.\n"
	for name, text := range map[string]string{
		"alone":          token,
		"Notepad":        "\xef\xbb\xbf# shed\r\n" + token + "\r\n",
		"PowerShell":     utf16LE(token + "\r\n"),
		"the line":       "sudo relevo join " + token + "\n",
		"quoted":         "`sudo relevo join " + token + "`",
		"in two lines":   "sudo relevo join " + token[:30] + "\r\n" + token[30:] + "\r\n",
		"all of it":      utf16LE(strings.ReplaceAll(printed, "\n", "\r\n")),
		"small":          strings.ToLower(token),
		"word processor": strings.ReplaceAll(token, "-", "–"),
		"old Mac":        "# shed\r" + token + "\r",
		"round quotes":   "“" + token + "”",
		"with a title":   "Token for the shed of n2:\n" + token + "\n",
		"with a label":   "Token: " + token,
		"from a mail":    "> " + token[:26] + "\n> " + token[26:],
		"twice":          token + "\n" + token + "\n",
		"the prompt":     "root@n1:~# relevo join " + token,
		"with a comment": token + " # --node n9",
	} {
		if j, err := readJoinFile([]byte(text)); err != nil || j.secret != token || len(j.flags) > 0 {
			t.Errorf("%s: %+v, %v", name, j, err)
		}
	}
	for text, want := range map[string]string{
		"sudo relevo join --address 192.168.1.10 --node=n2 TOKEN": "--address 192.168.1.10 --node=n2",
		"join --node\nn2 TOKEN --address\n192.168.1.10":           "--node n2 --address 192.168.1.10",
		"pi@n1 # relevo join --node n2 TOKEN":                     "--node n2",
		"TOKEN --node n2":                                         "--node n2",
		"TOKEN –node n2":                                          "--node n2",
		"TOKEN\n--address 10.0.0.1 --node n2\n":                   "--address 10.0.0.1 --node n2",
		"--node n2 # the shed\nTOKEN":                             "--node n2",
		"TOKEN\nnode: n2\nAddress = 10.0.0.1:1":                   "--node=n2 --address=10.0.0.1:1",
		"TOKEN\n-- \nAnna -- 12 --node\n":                         "",
	} {
		j, err := readJoinFile([]byte(strings.ReplaceAll(text, "TOKEN", token)))
		if got := strings.Join(j.flags, " "); err != nil || j.secret != token || got != want {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
	_, other := aToken(t)
	for text, want := range map[string]string{
		"":                                    "the file is empty",
		"hello":                               "holds no token",
		"{\\rtf1 TOKEN}":                      "rich text",
		"# TOKEN":                             "the # before the token makes line 1 a comment",
		"TOKEN " + other:                      "two different tokens",
		"TOKEN --name n2":                     "line 1: --name is not supported in this file: use only --address and --node",
		"TOKEN\n\n--name n2":                  "line 3: --name is not supported",
		"TOKEN\nname: n2":                     "line 2: name is not supported in this file: use only node and address",
		"TOKEN --node":                        "--node has no value",
		"Token of n1: TOKE":                   "was it copied whole?",
		"pi@n1:~ $ relevo join U" + token[1:]: "the token has 'U' at character 1 of group 1",
	} {
		text = strings.ReplaceAll(strings.ReplaceAll(text, "TOKEN", token), "TOKE", token[:len(token)-9])
		if j, err := readJoinFile([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), token[9:17]) {
			t.Errorf("%q: %+v, %v", text, j, err)
		}
	}
	invitation := a.must("", "invite", "n2")
	if j, err := readJoinFile([]byte(utf16LE(strings.ReplaceAll(invitation, "\n", "\r\n")))); err != nil || j.secret != strings.TrimSpace(invitation) {
		t.Errorf("an invitation: %v", err)
	}
	newBox(t).must(utf16LE(strings.ReplaceAll(invitation, "\n", "\r\n")), "join", "-")
	for _, text := range []string{"sudo relevo join", "sudo relevo join --leave-old " + token, "-----BEGIN RELEVO INVITATION-----\nx"} {
		if _, err := readJoinFile([]byte(text)); err == nil {
			t.Errorf("%q is taken", text)
		}
	}
}

// TestErase checks that the secret is overwritten before the file is deleted.
func TestErase(t *testing.T) {
	dir := t.TempDir()
	path, other := filepath.Join(dir, "x"), filepath.Join(dir, "y")
	if err := os.WriteFile(path, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Link(path, other); err != nil { // to read the content after the file is deleted
		t.Fatal(err)
	}
	if err := erase(path); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(other); err != nil || string(b) != "######" {
		t.Errorf("%q, %v", b, err)
	}
	if _, err := os.Stat(path); err == nil {
		t.Error("it is still there")
	}
}
