package backup

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

const day = 24 * time.Hour

var noon = time.Date(2026, 12, 26, 12, 0, 0, 0, time.FixedZone("CET", 3600))

func nightly() config.Backup {
	conf := config.BackupDefaults()
	conf.Folder = "/media/usb"
	return conf
}

func TestDueAt(t *testing.T) {
	for _, tt := range []struct {
		every, lastAgo time.Duration
		want           string
	}{
		{day, 10 * time.Hour, "12-27 02:00"},
		{day, time.Minute, "12-27 02:00"},    // a person's backup moves nothing
		{day, 11 * time.Hour, "12-26 02:00"}, // the board was off at night
		{day, -1000 * day, "12-26 12:00"},    // the clock was wrong
		{7 * day, 10 * time.Hour, "01-02 02:00"},
		{7 * day, 10*time.Hour - time.Minute, "01-02 02:00"},
		{6 * time.Hour, time.Minute, "12-26 14:00"},
		{5 * time.Hour, 14 * time.Hour, "12-26 02:00"},
	} {
		conf := nightly()
		conf.Every = tt.every
		if got := (record{Folder: conf.Folder, Last: noon.Add(-tt.lastAgo)}).dueAt(conf, noon).Format("01-02 15:04"); got != tt.want {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
	if got := (record{Folder: "/media/old", Last: noon}).dueAt(nightly(), noon); !got.Equal(noon) {
		t.Errorf("the first in another folder is due at %v", got)
	}
}

func TestJudge(t *testing.T) {
	written := func(ago time.Duration, checked *api.Rehearsal) api.BackupNote {
		return api.BackupNote{Folder: "/media/usb", Written: &api.Backup{File: ago.String(), At: noon.Add(-ago), Checked: checked}}
	}
	started, failed := &api.Rehearsal{OK: true}, &api.Rehearsal{Node: "n2", Error: "etcd ended"}
	noMemory := &api.Rehearsal{OK: true, Why: "300 MiB of memory are available"}
	for _, tt := range []struct {
		notes []api.BackupNote
		says  string
	}{
		{nil, ""},
		{[]api.BackupNote{written(6*day, started), written(47*time.Hour, nil)}, ""},
		{[]api.BackupNote{written(49*time.Hour, started)}, "the newest good one of pi3 is 2 days old"},
		{[]api.BackupNote{written(3*day, started), written(-900*day, nil)}, "is 3 days old"},
		{[]api.BackupNote{written(day, started), {Folder: "/media/usb", Failure: "no disk"}}, "has failed: no disk"},
		{[]api.BackupNote{written(day, started), {Folder: "/media/mistyped", Failure: "no disk"}}, ""},
		{[]api.BackupNote{{Folder: "/media/usb", Failure: "no disk"}, written(day, started)}, ""},
		{[]api.BackupNote{written(day, started), written(0, failed)}, "does not start on the backup 0s: etcd ended"},
		{[]api.BackupNote{written(3*day, started), written(day, nil), {Checked: &api.Backup{File: day.String(), Checked: failed}}}, "is 3 days old"},
		{[]api.BackupNote{written(day, failed), written(0, started)}, ""},
		{[]api.BackupNote{written(15*day, started), written(0, noMemory)}, "proven by a start of the control plane: 300 MiB"},
	} {
		var r record
		for _, n := range tt.notes {
			r = r.withNote(n, "/media/usb", noon)
		}
		got := ""
		for _, p := range r.writerStatus("pi3", nightly(), noon).Problems {
			got += p.What + ": " + p.Why + "\n"
		}
		if !strings.Contains(got, tt.says) || (got == "") != (tt.says == "") {
			t.Errorf("want %q, got %q", tt.says, got)
		}
	}
}

// TestJudgeData: only a board that is meant to write the data of applications warns when it is lacking.
func TestJudgeData(t *testing.T) {
	started, conf := &api.Rehearsal{OK: true}, nightly()
	r := record{}.withNote(api.BackupNote{Folder: conf.Folder, Written: &api.Backup{File: "f", At: noon, Checked: started, WithData: []string{"git"}}}, conf.Folder, noon)
	damaged := r.withNote(api.BackupNote{Checked: &api.Backup{File: "f", Checked: started, WithoutData: []string{"git"}, Lacks: "it lacks git"}}, conf.Folder, noon)
	conf.Applications = false
	unasked := damaged.writerStatus("pi3", conf, noon).Problems
	conf.Applications = true
	if whole, got := r.writerStatus("pi3", conf, noon).Problems, damaged.writerStatus("pi3", conf, noon).Problems; len(unasked)+len(whole) > 0 || len(got) != 1 || got[0].Why != "it lacks git" {
		t.Errorf("not asked for: %v; whole: %v; damaged: %v", unasked, whole, got)
	}
}

// TestScheduleOfRelease9AsksAboutData: only a schedule that has left data out unasked waits for an answer.
func TestScheduleOfRelease9AsksAboutData(t *testing.T) {
	lacking := api.Backup{File: "/media/usb/a", At: noon, WithoutData: []string{api.ServiceApp("wiki", "db")}, Lacks: "it lacks wiki/db"}
	old := record{Folder: "/media/usb", Since: noon, Backups: []api.Backup{lacking}}.upgraded()
	whole := api.BackupNote{Folder: "/media/usb", Written: &api.Backup{File: "/media/usb/b", At: noon, Manual: true}}
	answered := func(with bool) config.Backup {
		conf := nightly()
		conf.Applications, conf.ApplicationsSet = with, true
		return conf
	}
	for name, tt := range map[string]struct {
		record         record
		conf           config.Backup
		asks, withData bool
	}{
		"unanswered":          {record: old, conf: nightly(), asks: true},
		"after one by hand":   {record: old.withNote(whole, "/media/usb", noon).upgraded(), conf: nightly(), asks: true},
		"declined":            {record: old, conf: answered(false)},
		"accepted":            {record: old, conf: answered(true), withData: true},
		"without any service": {record: record{Folder: "/media/usb", Since: noon}.upgraded(), conf: nightly(), withData: true},
		"a new schedule":      {record: record{}.upgraded().withNote(api.BackupNote{Folder: "/media/usb", Written: &lacking}, "", noon).upgraded(), conf: nightly(), withData: true},
	} {
		w := tt.record.writerStatus("pi3", tt.conf, noon)
		asks := slices.ContainsFunc(w.Problems, func(p api.Problem) bool {
			return p.Code == api.CodeBackupUndecided && strings.HasSuffix(p.What, "data of wiki/db")
		})
		if asks != tt.asks || w.DataUndecided != tt.asks || w.Applications != tt.withData {
			t.Errorf("%s: %+v", name, w)
		}
	}
}

func TestStartDue(t *testing.T) {
	var known []api.Backup
	got := ""
	for night := range 18 {
		b := api.Backup{At: noon.Add(time.Duration(night)*day - time.Duration(night)*time.Second)}
		mark := "-"
		if job.StartDue(known, 7*day, b.At) {
			b.Checked, mark = &api.Rehearsal{OK: night != 7 && night != 8}, "s"
		}
		known, got = append([]api.Backup{b}, known...), got+mark
	}
	if want := "s------sss------s-"; got != want {
		t.Errorf("started: %s, want %s", got, want)
	}
}

func TestCountUserObjects(t *testing.T) {
	keys := strings.Fields(`/registry/deployments/shop/web /registry/secrets/default/kube-token compact_rev_key
		/registry/deployments/kube-system/coredns /registry/configmaps/shop/kube-root-ca.crt /registry/pods/shop/web-1`)
	if got := *countUserObjects(keys); got != 2 || countUserObjects(nil) != nil {
		t.Errorf("counted %d, want 2, and nothing without keys", got)
	}
}

// TestNotePlan: `relevo backup prune` updates the list, and does not hide that the last backup has failed.
func TestNotePlan(t *testing.T) {
	r := record{Folder: "/mnt", Failure: "full", Backups: []api.Backup{{File: "new"}, {File: "old"}}}
	r = r.withNote(api.BackupNote{Pruned: []string{"old"}, Plan: []api.Backup{{File: "new", Retention: "keep"}}}, "/mnt", time.Now())
	if len(r.Backups) != 1 || r.Backups[0].Retention != "keep" || r.Failure != "full" {
		t.Errorf("%+v", r)
	}
}

// TestJudgeKey follows a schedule on FAT from an older release until its owner has the key.
func TestJudgeKey(t *testing.T) {
	written := func(b api.Backup) api.BackupNote {
		b.File, b.At = "/media/usb/b", noon
		return api.BackupNote{Folder: "/media/usb", Written: &b}
	}
	r := record{Folder: "/media/usb", Since: noon, Backups: []api.Backup{{File: "/media/usb/a", At: noon}}}
	for i, step := range []struct {
		note api.BackupNote
		why  string
	}{
		{api.BackupNote{Gone: []string{"/media/usb/a"}}, ""}, // the stick was swapped
		{written(api.Backup{Readable: true}), "every user can read"},
		{written(api.Backup{Encrypted: true, Key: "age1a"}), "cannot be opened"},
		{api.BackupNote{StoredKey: "age1a"}, ""},
		{written(api.Backup{Encrypted: true, Key: "age1a"}), ""},
		{written(api.Backup{Encrypted: true, Key: "age1b"}), "cannot be opened"},
	} {
		r = r.withNote(step.note, "/media/usb", noon)
		w := r.writerStatus("pi1", nightly(), noon)
		asks := len(w.Problems) == 1 && w.Problems[0].Code == api.CodeBackupKey && strings.Contains(w.Problems[0].Why, step.why)
		if asks != (step.why != "") || !slices.Equal(w.Unencrypted, []string{"/media/usb"}) {
			t.Errorf("after note %d: %+v, want %q", i, w, step.why)
		}
	}
}
