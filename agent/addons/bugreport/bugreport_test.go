package bugreport

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestHostWithNothing(t *testing.T) {
	report := newFakeHost(t).report(t.Context())
	wantIn(t, report, "versions.txt", "relevo 1.2.3")
	wantIn(t, report, "README.txt",
		"config.txt: not collected: read the configuration",
		"relevo.yaml: [removed]: no such file or directory",
		"status.json: not collected: the agent is not running",
		"stacks.txt: not collected: the agent is not running",
		"journal.txt: not collected: journalctl cannot be started",
		"units.txt: not collected: systemctl show")
}

func TestPartialAnswersWithoutQuorum(t *testing.T) {
	h := newFakeHost(t)
	h.startAgent(map[string]any{"status": api.Status{Term: 1<<53 + 1}})
	report := h.report(t.Context())
	wantIn(t, report, "status.json", `"have_quorum": false`, `"term": 9007199254740993`)
	wantIn(t, report, "README.txt", "status.json: collected", "stacks.txt: not collected: the agent refuses: 404")
}

func TestAgentThatNeverAnswers(t *testing.T) {
	h := newFakeHost(t)
	h.listen() // The kernel accepts connections for a stopped process too.
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	wantIn(t, h.report(ctx), "README.txt", "stacks.txt: not collected: ask the agent for stacks: no answer in time")
}

func TestHangingSourcesCostOnlyTheirFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := func(context.Context) (string, error) {
			<-t.Context().Done()
			return "", nil
		}
		slow := func(ctx context.Context) (string, error) {
			<-ctx.Done()
			return "a part", nil
		}
		c := collector{redactor: newRedactor(nil)}
		begin := time.Now()
		files := c.readAll(t.Context(), []source{{"a", hang}, {"b", hang}, {"c", slow}})
		if files[0].Missing != errTimeLimit.Error() || files[2].Text != "a part" {
			t.Errorf("the files are %+v", files)
		}
		if worst := time.Since(begin) + settingsLimit + saveLimit + 2*stopGrace; worst >= Limit {
			t.Errorf("a report may take %v of simulated time", worst)
		}
	})
}

func TestJournal(t *testing.T) {
	t.Run("oldest first", func(t *testing.T) {
		h := newFakeHost(t)
		h.installJournal(
			entry{PID: "1", Identifier: "systemd", Message: "relevo.service: Watchdog timeout (limit 2s)!"},
			logged("relevo", "SIGABRT: abort"),
			logged("relevo", "an unknown line"),
			logged("relevo", `msg="unit is bound" "a quoted key"=1 term=2`),
			entry{Transport: "kernel", Facility: "0", Message: "Undervoltage detected!"})
		report := h.report(t.Context())
		wantIn(t, report, "journal.txt", `msg="unit is bound" a quoted key=1 term=2`)
		wantIn(t, report, "kernel.txt", "Undervoltage detected!")
		wantIn(t, report, "journal.txt", "may hold secrets: 2\n", "(limit 2s)!\n1970-01-01T00:00:00.000Z boot- <> relevo[42]: SIGABRT: abort\n")
	})
	t.Run("the results of steps", func(t *testing.T) {
		h := newFakeHost(t)
		h.installJournal(logged("relevo-step", "fetch: done "), logged("relevo-step", "join: failed the kubelet has not registered"))
		wantIn(t, h.report(t.Context()), "journal.txt", "fetch: done\n", "join: failed the kubelet has not registered\n")
	})
	t.Run("the limit is named", func(t *testing.T) {
		h := newFakeHost(t)
		h.installJournal(logged("relevo", "msg=one"), logged("relevo", "msg=two"))
		for limit, want := range map[int]bool{2: true, 3: false} {
			text, err := readJournal(t.Context(), limit, nil, func(e entry) string { return e.Message })
			if err != nil || strings.HasPrefix(text, "Only the last") != want {
				t.Errorf("with the limit %d: %q, %v", limit, text, err)
			}
		}
	})
	t.Run("empty", func(t *testing.T) {
		h := newFakeHost(t)
		h.installJournal()
		wantIn(t, h.report(t.Context()), "README.txt", "journal.txt: not collected: the journal has no such entries")
	})
	t.Run("endless", func(t *testing.T) {
		h := newFakeHost(t)
		h.write("bin/journalctl", "#!/bin/sh\nexec /usr/bin/yes {}\n")
		text, err := readJournal(t.Context(), 1, nil, func(entry) string { return "again" })
		if err == nil || len(text) < maxJournal || len(text) > maxJournal+100 {
			t.Errorf("got %d bytes and the error %v", len(text), err)
		}
	})
}

func TestSave(t *testing.T) {
	files := []File{{Name: "a", Text: "a"}}
	t.Run("only the owner can read it", func(t *testing.T) {
		owner := Owner{UID: os.Getuid(), GID: os.Getgid()}
		if owner.UID == 0 {
			owner = Owner{UID: 4711, GID: 4712}
		}
		path := filepath.Join(t.TempDir(), "report")
		must(t, Save(t.Context(), path, owner, files))
		var stat syscall.Stat_t
		must(t, syscall.Stat(path, &stat))
		if got := (Owner{int(stat.Uid), int(stat.Gid)}); got != owner || stat.Mode&0o777 != 0o600 {
			t.Errorf("it has the owner %v and the mode %o", got, stat.Mode)
		}
	})
	t.Run("an existing name is refused", func(t *testing.T) {
		t.Chdir(t.TempDir())
		must(t, os.WriteFile("file", []byte("mine"), 0o600))
		must(t, os.Symlink("file", "link"))
		must(t, os.Symlink("absent", "dangling"))
		for _, name := range []string{"file", "link", "dangling"} {
			if err := Save(t.Context(), name, sameOwner, files); err == nil {
				t.Errorf("%s was accepted", name)
			}
		}
		if content, _ := os.ReadFile("file"); string(content) != "mine" {
			t.Errorf("the file now has %q", content)
		}
		if names, _ := filepath.Glob("*"); len(names) != 3 {
			t.Errorf("the directory now has %v", names)
		}
	})
	t.Run("an error names the way out", func(t *testing.T) {
		err := Save(t.Context(), filepath.Join(t.TempDir(), "absent", "report"), sameOwner, files)
		if err == nil || !strings.Contains(err.Error(), "`sudo relevo bugreport /run`") {
			t.Errorf("got the error %v", err)
		}
	})
}
