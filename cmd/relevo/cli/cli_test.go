package cli

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

var update = flag.Bool("update", false, "write the golden files anew")

var now = time.Date(2026, 11, 23, 3, 0, 0, 0, time.UTC)

// relevo runs one command line.
func relevo(t *testing.T, env map[string]string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = Run(t.Context(), args, &App{Stdout: &out, Stderr: &errs, Now: func() time.Time { return now }, Env: func(k string) string { return env[k] }})
	return code, out.String(), errs.String()
}

func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name+".golden")
	if *update {
		if err := os.MkdirAll("testdata", 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("%s: got\n%s\nwant\n%s", path, got, want)
	}
}

func TestRendering(t *testing.T) {
	two := okStatus()
	two.Master, two.Term, two.Standbys, two.VIP, two.Failover = nil, 0, nil, nil, api.Failover{}
	for _, c := range []struct {
		name   string
		args   []string
		status api.Status
		code   int
	}{
		{"status-ok", []string{"status"}, okStatus(), ExitOK},
		{"status-degraded", []string{"status"}, degradedStatus(), ExitDegraded},
		{"status-new", []string{"status"}, two, ExitOK},
		{"status-removed", []string{"status"}, removedStatus(), ExitDegraded},
		{"status-json", []string{"status", "-o", "json"}, degradedStatus(), ExitDegraded},
		{"status-yaml", []string{"status", "-o", "yaml"}, degradedStatus(), ExitDegraded},
		{"members", []string{"members"}, api.Status{}, ExitOK},
		{"services", []string{"services"}, api.Status{}, ExitOK},
		{"services-type", []string{"services", "--type", "HTTPS", "--node", "N2"}, api.Status{}, ExitOK},
		{"services-json", []string{"services", "--type", "_https._tcp", "-o", "json"}, api.Status{}, ExitOK},
		{"services-browse", []string{"services", "--browse", "--for", "0s"}, api.Status{}, ExitOK},
		{"history", []string{"history"}, api.Status{}, ExitOK},
		{"tokens", []string{"token", "list"}, api.Status{}, ExitOK},
		{"token-create", []string{"token", "create", "--uses", "2", "--ttl", "1h"}, api.Status{}, ExitOK},
		{"rotation", []string{"rotate", "status"}, api.Status{}, ExitOK},
		{"health", []string{"health"}, api.Status{}, ExitDegraded},
		{"top", []string{"top"}, api.Status{}, ExitOK},
		{"health-n1", []string{"health", "n1"}, api.Status{}, ExitDegraded},
		{"health-n2", []string{"health", "n2"}, api.Status{}, ExitOK},
		{"health-n3", []string{"health", "n3"}, api.Status{}, ExitDegraded},
	} {
		t.Run(c.name, func(t *testing.T) {
			socket := serve(t, &fake{status: c.status, health: boards()})
			code, out, errs := relevo(t, nil, append([]string{"--socket", socket}, c.args...)...)
			if code != c.code || errs != "" {
				t.Errorf("code %d, want %d; %s", code, c.code, errs)
			}
			if strings.ContainsAny(out, "\x1b\u202e") {
				t.Errorf("the terminal is steered: %q", out)
			}
			golden(t, c.name, out)
		})
	}
}

func TestExitCodes(t *testing.T) {
	good := filepath.Join(t.TempDir(), "relevo.yaml")
	bad := filepath.Join(t.TempDir(), "bad.yaml")
	if err := errors.Join(os.WriteFile(good, []byte("cluster: home\nnode: n1\n"), 0o600), os.WriteFile(bad, []byte("cluster: home\nlease_ttl: 2s\nvotre: true\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	none := filepath.Join(t.TempDir(), "none")
	sick := serve(t, &fake{err: errors.New("the store is closed")})
	well := serve(t, &fake{status: okStatus(), health: boards()})
	for _, c := range []struct {
		args   []string
		code   int
		stdout string // a part of it
		stderr string
	}{
		{[]string{"version"}, ExitOK, "relevo ", ""},
		{nil, ExitOK, "relevo help all", ""},
		{[]string{"help", "all"}, ExitOK, "Inspect the cluster:", ""},
		{[]string{"status", "--help"}, ExitOK, "Exit code 3", ""},
		{[]string{"config"}, ExitOK, "check ", ""},
		{[]string{"config", "check", good}, ExitOK, good + ": OK\n", ""},
		{[]string{"config", "show", good}, ExitOK, "lease_ttl: 6s\n", ""},
		{[]string{"config", "check", bad}, ExitError, "", "relevo: the configuration is not valid:\n" + bad + `:2:12: lease_ttl: "2s" is too short: 3s to 1m are allowed` + "\n" + bad + `:3:1: unknown key "votre": did you mean voter?` + "\n"},
		{[]string{"config", "check", none}, ExitError, "", "relevo init"},
		{[]string{"agent", "--config", bad}, ExitData, "", bad + ":2:12"},
		{[]string{"--socket", none, "status"}, ExitError, "", "relevo: the agent is not running (nothing listens on " + none},
		{[]string{"--socket", sick, "members"}, ExitError, "", "relevo: ask the agent for members: the store is closed\n"},
		{[]string{"--socket", well, "health", "n9"}, ExitError, "", `no host is called "n9": choose one of n1, n2, n3`},
		{[]string{"--socket", well, "services", "n9"}, ExitOK, `No host is called "n9": choose one of n1, n2, n4, shed.`, ""},
		{[]string{"--socket", well, "services", "n4"}, ExitOK, "n4 has no services.", ""},
		{[]string{"--socket", well, "services", "--type", "ipp"}, ExitOK, "The cluster has no services of the type ipp.", ""},
		{[]string{"--socket", well, "status"}, ExitOK, "home: OK", ""},
		{[]string{"stauts"}, ExitUsage, "", "relevo: unknown command \"stauts\": did you mean status?\nSee `relevo --help`.\n"},
		{[]string{"config", "chek"}, ExitUsage, "", "did you mean check?"},
		{[]string{"stauts", "--watch"}, ExitUsage, "", "unknown command \"stauts\": did you mean status?"},
		{[]string{"help", "stauts"}, ExitUsage, "", "unknown command \"stauts\": did you mean status?"},
		{[]string{"help", "token", "create"}, ExitOK, "relevo token create [NAME]", ""},
		{[]string{"get", "nodes", "-o", "wide"}, ExitUsage, "", "did you mean `relevo members`?"},
		{[]string{"status", "--wacht"}, ExitUsage, "", "unknown flag: --wacht: did you mean --wait or --watch?"},
		{[]string{"token", "create", "--uses", "many"}, ExitUsage, "", "relevo: --uses many: write a number, such as 3\n"},
		{[]string{"switchover", "--wait", "5"}, ExitUsage, "", "--wait 5: write a number and its unit, such as 30s or 5m"},
		{[]string{"token", "create", "--ttl", "soon"}, ExitUsage, "", "write for instance 12h, 30d or 1y"},
		{[]string{"switchover", "--to"}, ExitUsage, "", "--to needs a value: write the node behind it"},
		{[]string{"services", "--nod", "n2"}, ExitUsage, "", "did you mean --node?"},
		{[]string{"health", "--node", "n2"}, ExitUsage, "", "give the name without a flag, as in `relevo health n2`"},
		{[]string{"config", "check", "a", "b"}, ExitUsage, "", "See `relevo config check --help`."},
		{[]string{"status", "n1"}, ExitUsage, "", "`relevo status` takes no argument: leave \"n1\" out\nUsage: relevo status [flags]\nSee `relevo status --help`."},
		{[]string{"remove"}, ExitUsage, "", "Usage: relevo remove NODE [flags]\n"},
		{[]string{"join", "1K3Q9ZXW-ABCDEFGH"}, ExitError, "", "neither a file nor a complete token, which has 48 letters and digits"},
		{[]string{"status", "-o", "xml"}, ExitUsage, "", "use table, json or yaml"},
		{[]string{"members", "-o", "haproxy"}, ExitUsage, "", "use table, json or yaml"},
		{[]string{"--socket", well, "services", "-o", "haproxy"}, ExitOK, "frontend relevo", ""},
		{[]string{"status", "--colour"}, ExitUsage, "", "unknown flag: --colour"},
		{[]string{"health", "a", "b"}, ExitUsage, "", "`relevo health` takes only [NODE]: leave \"b\" out"},
		{[]string{"--socket", well, "services", "n2", "--node", "n3"}, ExitUsage, "", "n2 and --node n3 contradict each other"},
	} {
		code, out, errs := relevo(t, nil, c.args...)
		if code != c.code || !strings.Contains(out, c.stdout) || !strings.Contains(errs, c.stderr) || (code == ExitOK) != (errs == "") {
			t.Errorf("%q: code %d, want %d\n%s\n%s", c.args, code, c.code, out, errs)
		}
	}
	if code, _, errs := relevo(t, map[string]string{"RELEVO_SOCKET": well}, "status"); code != ExitOK {
		t.Errorf("$RELEVO_SOCKET: %d %s", code, errs)
	}
}

// TestExitData checks the exit code that keeps systemd from restarting a service.
func TestExitData(t *testing.T) {
	for _, unit := range []string{"relevo.service", "relevo-firstboot.service"} {
		b, err := os.ReadFile("../../../systemd/" + unit)
		if err != nil || !strings.Contains(string(b), fmt.Sprintf("\nRestartPreventExitStatus=%d\n", ExitData)) {
			t.Errorf("%s: %v", unit, err)
		}
	}
	b := newBox(t)
	for name, text := range map[string]string{"bad": "cluster: My Home\n", "alone": "cluster: home\nnode: n1\npeer: {pki_dir: " + b.path("pki") + "}\ndata_dir: " + b.path("lib") + "\n"} {
		path := b.path(name + ".yaml")
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		if code := Run(t.Context(), []string{"agent", "--config", path}, &App{Stdout: &out, Stderr: &out, Now: time.Now, Env: func(string) string { return "" }}); code != ExitData {
			t.Errorf("%s: exit code %d: %s", name, code, &out)
		}
	}
}

func TestDoctorNeedsAConfiguration(t *testing.T) {
	code, _, errs := relevo(t, nil, "doctor", "--config", filepath.Join(t.TempDir(), "none.yaml"))
	if code != 1 || !strings.Contains(errs, "none.yaml") {
		t.Errorf("exit %d: %s", code, errs)
	}
}
