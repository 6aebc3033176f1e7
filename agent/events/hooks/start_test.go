package hooks

import (
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// TestCannotStart lets the kernel start hooks as editors and Windows save them. What is reported
// does not start, and the advice mends it.
func TestCannotStart(t *testing.T) {
	const script = "#!/bin/sh\n# K\xc3\xbcche\necho \"$0 ran\"\n"
	for _, c := range []struct{ name, text, why string }{
		{"clean", script, ""},
		{"windows-1252", strings.Replace(script, "\xc3\xbc", "\xfc", 1), ""},
		{"windows", strings.ReplaceAll(script, "\n", "\r\n"), "ends as on Windows"},
		{"first-line", strings.Replace(script, "\n", "\r\n", 1), "ends as on Windows"},
		{"old-mac", strings.ReplaceAll(script, "\n", "\r"), "as on old Macs"},
		{"mark", "\ufeff" + script, "byte order mark"},
		{"utf-16", "\xff\xfe#\x00!\x00/\x00b\x00", "UTF-16"},
		{"blank-first", "\n\n" + script, "its first line is empty"},
		{"no-program-named", "echo \"$0 ran\"\n", "has to name the program"},
		{"other-program", strings.Replace(script, "/bin/sh", "/usr/bin/sh5", 1), "names /usr/bin/sh5, which this host does not have"},
		{"other-env", strings.Replace(script, "/bin/sh", "/usr/bin/env sh5", 1), "names sh5, which this host does not have"},
		{"env", strings.Replace(script, "/bin/sh", "/usr/bin/env sh", 1), ""},
		{"empty", " ", "has to name the program"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := folder(t, file{c.name, 0o755, c.text})
			path := filepath.Join(dir, c.name)
			r := runner(dir, nil)
			r.scan()
			problems := r.Problems()
			if c.why == "" {
				if out, err := exec.CommandContext(t.Context(), path).CombinedOutput(); err != nil || len(problems) > 0 || len(r.hooks) != 1 {
					t.Fatalf("%s, %v, %+v", out, err, problems)
				}
				return
			}
			if len(problems) != 1 || len(r.hooks) != 0 || !strings.Contains(problems[0].Why, c.why) {
				t.Fatalf("%+v", problems)
			}
			if exec.CommandContext(t.Context(), path).Run() == nil {
				t.Error("it starts all the same")
			}
			_, advice, isCommand := strings.Cut(problems[0].Do, "sudo ")
			if !isCommand || c.name == "empty" {
				return
			}
			if out, err := exec.CommandContext(t.Context(), "sh", "-c", advice).CombinedOutput(); err != nil {
				t.Fatalf("%s: %s, %v", advice, out, err)
			}
			if out, err := exec.CommandContext(t.Context(), path).CombinedOutput(); err != nil || string(out) != path+" ran\n" {
				t.Errorf("after %s: %q, %v", advice, out, err)
			}
		})
	}
}

// TestHiddenPrograms checks that a program where the agent cannot look is not reported.
func TestHiddenPrograms(t *testing.T) {
	none := func(string) bool { return false }
	for _, line := range []string{"#!/home/pi/venv/bin/python", "#! /root/run -x", "\x7fELF\x00"} {
		if why, _ := cannotStart("/h", []byte(line+"\n"), none); why != "" {
			t.Errorf("%s: %s", line, why)
		}
	}
}

func TestSwitchedOff(t *testing.T) {
	dir := folder(t, file{"on", 0o755, ""}, file{"off", 0o644, ""}, file{"README", 0o644, "text\n"}, file{"old~", 0o644, ""})
	if got := SwitchedOff(dir); !reflect.DeepEqual(got, []string{dir + "/off"}) {
		t.Errorf("%q", got)
	}
	if got := SwitchedOff(filepath.Join(dir, "none")); got != nil {
		t.Errorf("%q", got)
	}
}
