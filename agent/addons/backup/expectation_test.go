package backup

import (
	"errors"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func scheduledWriter(node string, last time.Time) *api.BackupWriter {
	return &api.BackupWriter{Node: node, Folder: "/media/usb", Every: day.Seconds(), Newest: &api.Backup{File: "last", At: last}}
}

func TestReconciled(t *testing.T) {
	x, y := scheduledWriter("x", noon), scheduledWriter("y", noon)
	manual := &api.BackupWriter{Node: "x", Newest: x.Newest}
	for _, tt := range []struct {
		name                     string
		expected, announced, own *api.BackupWriter
		want                     string // the expected writer
		changes                  bool
	}{
		{"no backups", nil, nil, nil, "", false},
		{"a backup by hand", nil, nil, manual, "", false},
		{"an upgraded writer", nil, nil, x, "x", true},
		{"no news", x, x, x, "x", false},
		{"the next backup", x, x, scheduledWriter("x", noon.Add(day)), "x", true},
		{"a new writer", y, nil, x, "x", true},
		{"two writers", y, x, x, "y", false},
		{"a forgotten writer returns", nil, x, x, "x", true},
		{"turned off", x, x, manual, "", true},
		{"turned off beside another writer", y, x, manual, "y", false},
		{"a new card", x, nil, nil, "x", false},
		{"a new card that writes on request", x, nil, &api.BackupWriter{Node: "x", Folder: "/media/usb"}, "", true},
		{"restored from a backup with the memory of y", y, y, nil, "y", false},
	} {
		before := storedExpectation{Expected: expectation{Version: 1<<17 - 1, Routine: scheduleOf(tt.expected)}, Announced: scheduleOf(tt.announced)}
		after := before.reconciled("x", tt.own, noon, 0)
		if after.Expected.Routine.Node != tt.want || (after.Expected.Version > before.Expected.Version) != tt.changes {
			t.Errorf("%s: got %+v", tt.name, after)
		}
		if again := after.reconciled("x", tt.own, noon.Add(time.Hour), 1); again != after {
			t.Errorf("%s: it changes again, to %+v", tt.name, again)
		}
	}
}

func TestMissing(t *testing.T) {
	type answers = map[string]*api.BackupWriter
	x := scheduledWriter("x", noon)
	e := expectation{}.followedBy(scheduleOf(x), noon, 0)
	byHand := &api.BackupWriter{Node: "x", Newest: &api.Backup{File: "by hand", At: noon.Add(time.Hour)}}
	for _, tt := range []struct {
		name    string
		answers answers
		removed bool
		after   time.Duration
		want    string
	}{
		{"it answers", answers{"x": x}, false, 9 * day, ""},
		{"it reboots when a backup is due", nil, false, day + time.Hour, "away last"},
		{"overdue", nil, false, day + 3*time.Hour, "away last backup-stopped"},
		{"another host has a schedule", answers{"y": scheduledWriter("y", noon)}, true, 9 * day, ""},
		{"removed", nil, true, 0, "removed last backup-stopped.removed"},
		{"a new card", answers{"x": nil}, false, 0, "unconfigured last backup-stopped.unconfigured"},
		{"a backup by hand on a new card", answers{"x": byHand}, false, time.Hour, "unconfigured by hand backup-stopped.unconfigured"},
		{"turned off a moment ago", answers{"x": {Node: "x", Newest: x.Newest}}, false, 0, ""},
	} {
		got := ""
		if w := e.missingWriter(tt.answers, tt.removed, noon.Add(tt.after)); w != nil {
			got = string(w.Missing) + " " + w.Newest.File
			for _, p := range w.Problems {
				got += " " + string(p.Code)
			}
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestConcluded(t *testing.T) {
	lacking, exit := api.BackupNote{Written: &api.Backup{Lacks: "it lacks git"}}, errors.New("it failed")
	for _, tt := range []struct {
		result    api.BackupNote
		wantsData bool
		err       error
		want      api.BackupOutcome
	}{
		{lacking, false, nil, api.BackupGood},
		{lacking, true, exit, api.BackupIncomplete},
		{api.BackupNote{Written: &api.Backup{}}, true, exit, api.BackupFailed},
	} {
		if got := withResult(api.BackupRequest{}, tt.result, tt.wantsData, tt.err); got.Outcome != tt.want {
			t.Errorf("%+v: got %+v", tt, got)
		}
	}
}
