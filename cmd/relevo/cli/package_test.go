package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease/leasefile"
)

// TestRemove checks that the package stays if relevo refuses its removal, unless a person overrules that. Upgrades are
// never refused.
func TestRemove(t *testing.T) {
	if os.Geteuid() != 0 || exec.Command("unshare", "-m", "true").Run() != nil {
		t.Skip("SKIPPED: a file system of its own needs root")
	}
	script, err := filepath.Abs("../../../packaging/prerm")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, text := range map[string]string{"deb-systemd-invoke": "echo \"$1\" >&2", "relevo": "echo \"$@\"; exit $CODE"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+text+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		env, args, want string
		fails           bool
	}{
		{"CODE=0", "remove", "before-removal\nstop\n", false},
		{"CODE=1", "remove", "before-removal\n", true},
		{"CODE=1 RELEVO_MASTER=here", "remove", "before-removal\n", true},
		{"CODE=126 RELEVO_MASTER=elsewhere", "remove", "before-removal\nstop\n", false},
		{"CODE=1", "upgrade 2.0", "", false},
	} {
		// The script believes that systemd runs.
		c := exec.Command("unshare", "-m", "sh", "-c", "mount -t tmpfs tmpfs /run && mkdir -p /run/systemd/system && "+tt.env+" sh "+script+" "+tt.args)
		c.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
		if out, err := c.CombinedOutput(); string(out) != tt.want || (err != nil) != tt.fails {
			t.Errorf("%+v: %v: %s", tt, err, out)
		}
	}
}

// TestUpgradeConvertsToUTF8 runs the functions of postinst on files as editors save them.
func TestUpgradeConvertsToUTF8(t *testing.T) {
	script, err := os.ReadFile("../../../packaging/postinst")
	if err != nil {
		t.Fatal(err)
	}
	functions, _, _ := strings.Cut(string(script), "\ncase \"$1\" in")
	for name, tt := range map[string]struct{ before, after string }{
		"empty":            {"", ""},
		"UTF-8":            {"a: Küche", "a: Küche"},
		"UTF-16":           {"a\x00:\x00", "a:"},
		"Windows-1252":     {"a: K\xfcche\r\n\r\n  b: '\\n'\r\n", "a: Küche\r\n\r\n  b: '\\n'\r\n"},
		"mixed":            {"a: B\xfcro\nb: Küche\n", "a: Büro\nb: Küche\n"},
		"mark, stray byte": {"\ufeffa: B\xfcro\n", "a: Büro\n"},
		"no encoding":      {"a: \xfc\nb: \x81\nc: 1\n", "a: \xfc\nb: \x81\nc: 1\n"},
	} {
		file := filepath.Join(t.TempDir(), "relevo.yaml")
		if err := os.WriteFile(file, []byte(tt.before), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := exec.Command("sh", "-c", functions+"\nconvert_to_utf8 \"$0\"", file).CombinedOutput()
		if got, _ := os.ReadFile(file); err != nil || string(got) != tt.after {
			t.Errorf("%s: got %q, want %q: %v: %s", name, got, tt.after, err, out)
		}
	}
}

func TestLeasePaused(t *testing.T) {
	note := filepath.Join(t.TempDir(), "lease")
	for deadline, want := range map[time.Duration]int{leasefile.Forever: ExitOK, time.Hour: ExitError} {
		if err := leasefile.Write(note, leasefile.Lease{Node: "n1", Term: 1, TTL: time.Second, Deadline: deadline}); err != nil {
			t.Fatal(err)
		}
		if code, _, _ := relevo(t, nil, "lease", "paused", "--file", note); code != want {
			t.Errorf("a lease until %v: exit code %d, want %d", deadline, code, want)
		}
	}
}

// TestInstall checks that an upgrade restarts a running agent, that a package that was removed
// before starts its agent, and that apt does not wait for an agent that finds no other members.
func TestInstall(t *testing.T) {
	if os.Geteuid() != 0 || exec.Command("unshare", "-m", "true").Run() != nil {
		t.Skip("SKIPPED: a file system of its own needs root")
	}
	if _, err := os.Stat("/etc/systemd"); err != nil {
		t.Skip("SKIPPED: no systemd here")
	}
	script, err := filepath.Abs("../../../packaging/postinst")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	calls := filepath.Join(dir, "calls")
	for name, text := range map[string]string{
		"systemctl": "case \"$*\" in *is-failed*) exit 1;; esac", "systemd-tmpfiles": "", "deb-systemd-helper": "", "getent": "", "chgrp": "",
		"timeout": "echo \"$@\" >>" + calls,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+text+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct{ args, masked, want string }{
		{"configure", "", " start relevo.service"},
		{"configure 1.0", "", " try-restart relevo.service"},
		{"configure 1.0", " && ln -s /dev/null /etc/systemd/system/relevo.service", " start relevo.service"},
		{"abort-remove", "", ""},
	} {
		c := exec.Command("unshare", "-m", "sh", "-c", "mount -t tmpfs tmpfs /run && mkdir -p /run/systemd/system && mount -t tmpfs tmpfs /etc/systemd && mkdir /etc/systemd/system"+
			tt.masked+" && sh "+script+" "+tt.args)
		c.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
		if out, err := c.CombinedOutput(); err != nil {
			t.Errorf("%+v: %v: %s", tt, err, out)
		}
		b, _ := os.ReadFile(calls)
		os.Remove(calls)
		if got := strings.TrimSpace(string(b)); !strings.HasSuffix(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%+v: %q", tt, got)
		}
	}
}
