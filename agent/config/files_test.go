package config

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

const k3sHost = "cluster: home # ours\nnode: n1\njoin: [a, b]\ncandidate:\n  control_plane: {kind: k3s}\n  vip: {address: 10.0.0.9/24, port: 6443}\n"

// install writes relevo.yaml, and drop-ins from pairs of a name and a text. It returns the path of relevo.yaml.
func install(t *testing.T, main string, dropIns ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "relevo.yaml")
	err := errors.Join(os.WriteFile(path, []byte(main), 0o600), os.Mkdir(DropInDir(path), 0o700))
	for pair := range slices.Chunk(dropIns, 2) {
		err = errors.Join(err, os.WriteFile(filepath.Join(DropInDir(path), pair[0]), []byte(pair[1]), 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func TestDropInsMerge(t *testing.T) {
	path := install(t, k3sHost,
		"10-a.yaml", "lease_ttl: 8s\njoin: [c]\ncandidate: {priority: 3}\n",
		"20-b.YML", "\nlease_ttl: 9s\ncandidate: {vip: {port: 443}}\n",
		"30-empty.yaml", "---\n# nothing\n",
		".ansible_tmp1.yaml", "wrong", "40.yaml.bak", "wrong")
	files, err := ReadFiles(path)
	if err != nil {
		t.Fatal(err)
	}
	c, settings, err := files.Settings()
	if err != nil {
		t.Fatal(err)
	}
	if c.LeaseTTL.Seconds() != 9 || !slices.Equal(c.Join, []string{"c:7946"}) || c.Candidate.Priority != 3 ||
		c.Candidate.VIP.Port != 443 || !c.Candidate.VIP.Address.IsValid() || len(files.Ignored) != 1 {
		t.Errorf("ignored: %q\n%s", files.Ignored, c.YAML())
	}
	annotated := c.Annotated(settings)
	for _, want := range []string{"\nmax_lag: 10s\n", "\nnode: n1  # " + path + ":2\n", "\nlease_ttl: 9s  # " + DropInDir(path) + "/20-b.YML:2\n"} {
		if !strings.Contains(annotated, want) {
			t.Errorf("%q is missing:\n%s", want, annotated)
		}
	}
	merged, err := files.Merged()
	if err != nil || !strings.Contains(string(merged), "# ours") {
		t.Fatalf("%v: %s", err, merged)
	}
	for _, text := range []string{annotated, string(merged)} {
		if again, err := Parse(strings.NewReader(text), "again"); err != nil || again.YAML() != c.YAML() {
			t.Errorf("%v: it does not read back:\n%s", err, text)
		}
	}
}

// TestDropInRestoresDefaults finds a key whose empty value does not replace an earlier one.
func TestDropInRestoresDefaults(t *testing.T) {
	const main = `{cluster: a, node: b, interface: eth9, advertise: 10.0.0.1, join: [c], fence: {command: [/bin/off]}, health: {probe: 1h},
kubernetes: {namespaces: [a], selector: a=b, node: c, api: {url: "http://127.0.0.1:1"}}, domains: {import: a}, backup: {folder: /a},
cloudy: {join: [a], interface: eth9, advertise: 10.0.0.1, micro_cloud: a}, updates: {window: "Sun 03:00-05:00"},
dns: {listen: 0.0.0.0, allow: [10.0.0.0/8]}}`
	want := mustParse(t, "cluster: home\n").YAML()
	if c, err := Load(install(t, main, "a.yaml", want)); err != nil {
		t.Error(err)
	} else if c.YAML() != want {
		t.Errorf("these stay: %q", differences(c.Settings(), mustParse(t, want).Settings()))
	}
}

func TestDropInMistakes(t *testing.T) {
	for text, want := range map[string]string{
		"\n\nlease_ttl: 1s":        "a.yaml:3:12: lease_ttl:",
		"\nvotr: true":             "a.yaml:2:1: unknown key",
		"voter: true\nvoter: true": "a.yaml:2:1: voter: is given twice",
		"a: [":                     "a.yaml:1:",
		"- voter":                  "a.yaml:1:1: is a list",
		"\npeer: {port: 7946}":     "a.yaml:2:14: peer.port: 7946 is both",
		"advertise: 10.0.0.9":      "relevo.yaml:6:18: candidate.vip.address:",
		"candidate: {control_plane: {kind: kubeadm, units: [a]}}": "a.yaml:1:51: candidate.control_plane.units: follows from",
	} {
		_, err := Load(install(t, k3sHost, "a.yaml", text, "b.yaml", "lease_ttl: 7s"))
		if err == nil || !strings.Contains(err.Error(), "/"+want) {
			t.Errorf("%q: %v", text, err)
		}
	}
	path := install(t, k3sHost)
	if err := os.Symlink("gone", DropInDir(path)+"/a.yaml"); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(path); err == nil || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a broken link must not look like a host without a configuration: %v", err)
	}
}

func TestDropInDecidesCandidacy(t *testing.T) {
	const voter = "cluster: home\nnode: n1\n"
	for _, tc := range []struct {
		main, dropIn string
		roles        int
	}{
		{voter, "candidate: {priority: 1, vip: {interface: eth0}}", 0},
		{voter, "candidate: {control_plane: {kind: k3s}}", 1},
		{k3sHost, "candidate: false", 0},
		{k3sHost, "candidate: {vip: false}", 1},
		{k3sHost, "candidate: {priority: 1}", 2},
	} {
		c, err := Load(install(t, tc.main, "a.yaml", tc.dropIn))
		if err != nil || len(c.Roles()) != tc.roles || !slices.Equal(c.Roles(), RolesIn(c.Settings())) {
			t.Errorf("%+v: %v, %+v", tc, err, c)
		}
	}
}

func TestEditOverridden(t *testing.T) {
	for _, tc := range []struct {
		text, dropIn, key string
		refused           bool
	}{
		{k3sHost, "node: n2", "node", true},
		{k3sHost, "node: N1", "node", false},
		{k3sHost, "node: n2", "cluster", false},
		{k3sHost, "backup: {applications: false}", "backup.applications", true},
		{k3sHost, "candidate: false", "candidate.control_plane.kind", true},
		{k3sHost, "candidate: {priority: 2}", "candidate.vip.address", false},
		{"cluster: home\nnode: n1\n", "candidate: {priority: 2}", "candidate", false},
		{"cluster: home\nnode: n1\n", "candidate: {control_plane: {kind: k3s}}", "candidate", true},
	} {
		_, err := ParseEdited([]byte(tc.text), install(t, "", "a.yaml", tc.dropIn), tc.key)
		if (err != nil) != tc.refused || err != nil && !strings.Contains(err.Error(), "a.yaml:1 sets ") {
			t.Errorf("%s under %q: %v", tc.key, tc.dropIn, err)
		}
	}
}

func TestCheckerSeesDropIns(t *testing.T) {
	checker := Checker{Path: install(t, k3sHost, "a.yaml", "voter: true")}
	for _, text := range []string{"voter: false", "voter: maybe not", "voter: no"} {
		if err := os.WriteFile(DropInDir(checker.Path)+"/a.yaml", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := checker.Check(); (err != nil) != strings.Contains(text, "maybe") {
				t.Errorf("%s: %v", text, err)
			}
		}
	}
}

func TestPending(t *testing.T) {
	running := mustParse(t, k3sHost).Settings()
	for dropIn, want := range map[string]string{
		"": "/",
		"{lease_ttl: 9s, max_lag: 9s, dns: {listen: 0.0.0.0}}": "lease_ttl dns.listen/max_lag",
		"candidate: false": "candidate/",
		"candidate: {priority: 1, control_plane: {api: {start_timeout: 11s}}}": "candidate.control_plane.api.start_timeout/candidate.priority",
	} {
		c, err := Load(install(t, k3sHost, "a.yaml", dropIn))
		if err != nil {
			t.Fatal(err)
		}
		if restart, reload := c.Pending(running); strings.Join(restart, " ")+"/"+strings.Join(reload, " ") != want {
			t.Errorf("%s: restart %q, reload %q", dropIn, restart, reload)
		}
	}
	if !api.SettingOf(running, "candidate.control_plane.api.start_timeout").Detected {
		t.Error("a new rehearsal would look like a change of the files")
	}
}

func TestInDropIns(t *testing.T) {
	for dropIn, want := range map[string]string{
		"voter: true":          "",
		"candidate: no":        "candidate=false",
		"candidate: {vip: no}": "candidate= candidate.vip=false",
		"candidate: {vip: {address: 10.0.0.9/24}}": "candidate= candidate.vip= candidate.vip.address=10.0.0.9/24",
	} {
		files, err := ReadFiles(install(t, k3sHost, "a.yaml", dropIn))
		var got []string
		for _, s := range files.InDropIns("candidate", "candidate.vip", "candidate.vip.address") {
			got = append(got, s.Key+"="+s.Value.(string))
		}
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: %q, %v", dropIn, got, err)
		}
	}
}

func TestDropInLimits(t *testing.T) {
	for name, c := range map[string]struct {
		count   int
		text    string
		refused bool
	}{
		"at the limits":   {maxDropIns, strings.Repeat("#", maxDropInBytes/maxDropIns), false},
		"too many":        {maxDropIns + 1, "", true},
		"many wrong keys": {200, strings.Repeat("wrong: 1\n", 6000), true},
	} {
		t.Run(name, func(t *testing.T) {
			var dropIns []string
			for i := range c.count {
				dropIns = append(dropIns, strconv.Itoa(i)+".yaml", c.text)
			}
			path := install(t, k3sHost, dropIns...)
			refusal := DropInDir(path) + ": at most 100 drop-ins with 128 KiB in all"
			files, err := ReadFiles(path)
			if (err != nil) != c.refused {
				t.Fatalf("%d drop-ins were read: %v", len(files.DropIns), err)
			}
			if !c.refused {
				if _, err := files.Parse(); err != nil {
					t.Fatal(err)
				}
				// `config check --drop-in` must not pass what the agent would refuse.
				_, err = files.Replace(File{Path: filepath.Join(DropInDir(path), "more.yaml")}).Parse()
			}
			if err == nil || !strings.HasPrefix(err.Error(), refusal) {
				t.Errorf("got %v, want %s", err, refusal)
			}
		})
	}
}
