package setup

import (
	"bytes"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
)

// joinedWithNodeName has the line that join writes if k3s has a node-name.
const joinedWithNodeName = "cluster: home # mine\nnode: n2\n\nkubernetes: {node: \"pi2\"}\n\ncandidate:\n  control_plane: {kind: k3s}\n"

func TestRenameAfterJoin(t *testing.T) {
	got, err := renamed([]byte(joinedWithNodeName), "n2", "kitchen", true)
	if want := strings.Replace(joinedWithNodeName, "n2", "kitchen", 1); err != nil || string(got) != want {
		t.Errorf("%v, got\n%s", err, got)
	}
}

// configEdit is what a command does to relevo.yaml.
type configEdit struct {
	command string
	apply   func(text []byte, c *config.Config) ([]byte, error)
	done    func(c *config.Config) bool
}

var configEdits = []configEdit{
	{
		"rename",
		func(text []byte, c *config.Config) ([]byte, error) {
			return renamed(text, c.Node, "kitchen", c.Candidate != nil)
		},
		func(c *config.Config) bool { return c.Node == "kitchen" },
	},
	{
		"join",
		func(text []byte, _ *config.Config) ([]byte, error) { return textWithGossipPort(text, "", 7945) },
		func(c *config.Config) bool { return c.Gossip.Port == 7945 },
	},
	{
		"backup --nightly",
		func(text []byte, _ *config.Config) ([]byte, error) {
			return config.SetBackup(text, "", config.Backup{Folder: "/media/a, b", Applications: true})
		},
		func(c *config.Config) bool { return c.Backup.Folder == "/media/a, b" && c.Backup.Applications },
	},
	{
		"backup --nightly, without applications",
		func(text []byte, _ *config.Config) ([]byte, error) {
			return config.SetBackup(text, "", config.Backup{Folder: "/mnt"})
		},
		func(c *config.Config) bool { return c.Backup.Folder == "/mnt" && !c.Backup.Applications },
	},
	{
		"deploy",
		func(text []byte, _ *config.Config) ([]byte, error) {
			found := detect.Found{Kind: detect.K3sServer, What: "k3s", Unit: "k3s.service"}
			text, _, err := WithCandidate(text, found, netip.MustParsePrefix("192.168.1.100/24"), detect.NewCluster, "pi9")
			return text, err
		},
		func(c *config.Config) bool { return c.Candidate != nil && c.Kubernetes.Node == "pi9" },
	},
	{
		"deploy undo",
		func(text []byte, _ *config.Config) ([]byte, error) {
			return config.Edit(text, "", map[string]any{"candidate": nil})
		},
		func(c *config.Config) bool { return c.Candidate == nil },
	},
	{
		"init --restore",
		func(text []byte, _ *config.Config) ([]byte, error) {
			return config.Edit(text, "", map[string]any{"node": "new", "voter": true, "gossip.key_file": "/k",
				"kubernetes.node": nil, "candidate.vip.interface": nil, "join": []string{"10.0.0.1", "fd00::1"}})
		},
		func(c *config.Config) bool { return c.Node == "new" && len(c.Join) == 2 },
	},
}

// TestEditsInAnyOrder runs every sequence of three editing commands, each on the output of the one before.
func TestEditsInAnyOrder(t *testing.T) {
	written := (&target{Data: "/d", Gossip: "/g", PKI: "/p", port: 7945}).configText("home", "n2")
	for name, text := range map[string]string{
		"as init writes it": "# mine\n" + written,
		"as join writes it": joinedWithNodeName,
		"Windows":           "\ufeff" + strings.ReplaceAll(joinedWithNodeName, "\n", "\r\n"),
		"UTF-16":            "\xff\xfe" + strings.Join(strings.Split(joinedWithNodeName, ""), "\x00") + "\x00",
		"no-break spaces":   strings.ReplaceAll(joinedWithNodeName, "  ", "\u00a0\u00a0"),
		"no candidate":      "cluster: home # mine\nnode: n2\ncandidate: false\n",
		"flow style":        "{cluster: home, node: 'n2'} # mine",
		"indented":          "---\n  cluster: home # mine\n  node: n2\n  gossip:\n      key_file: /g\n  kubernetes: {}\n...\n",
	} {
		t.Run(name, func(t *testing.T) { tryEdits(t, []byte(text), nil) })
	}
}

func tryEdits(t *testing.T, text []byte, history []string) {
	if len(history) == 3 {
		return
	}
	before, err := config.Parse(bytes.NewReader(text), "")
	if err != nil {
		t.Fatal(err)
	}
	for _, edit := range configEdits {
		if edit.done(before) {
			continue
		}
		commands := append(history, edit.command)
		result, err := edit.apply(text, before)
		report := fmt.Sprintf("%q, from\n%s\nto\n%s", commands, text, result)
		if err != nil {
			t.Fatalf("%v: %s", err, report)
		}
		after, err := config.Parse(bytes.NewReader(result), "")
		if err != nil || !edit.done(after) || !bytes.Contains(result, []byte("# mine")) {
			t.Fatalf("%v: %s", err, report)
		}
		if bytes.Contains(text, []byte("\r\n")) && bytes.Count(result, []byte("\n")) != bytes.Count(result, []byte("\r\n")) {
			t.Fatalf("the line endings have changed: %s", report)
		}
		tryEdits(t, result, commands)
	}
}
