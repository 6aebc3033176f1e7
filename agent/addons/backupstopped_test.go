package addons_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/test/testcluster"
)

// setBackups reloads a host with a directory for backups; every 0 = only on request.
func setBackups(h *testcluster.Host, every time.Duration) {
	cfg := *h.Config
	cfg.Backup.Folder, cfg.Backup.Every = "/media/usb", every
	h.Config = &cfg
	h.Agent.Cluster.Live.Store(&cfg)
}

// awaitMissingWriter waits until the status on some hosts agrees with want, which has the missing
// writer, the reason, its last backup, and the codes of the problems.
func awaitMissingWriter(want string, hosts ...*testcluster.Host) {
	w := hosts[0].World
	w.T.Helper()
	describe := func(writer *api.BackupWriter, problems []api.Problem) (text string) {
		if writer != nil && writer.Newest != nil {
			text = fmt.Sprint(writer.Node, " ", writer.Missing, " ", writer.Newest.File)
		}
		for _, p := range problems {
			if strings.HasPrefix(string(p.Code), string(api.CodeBackupStopped)) {
				text += " " + string(p.Code)
			}
		}
		return text
	}
	for _, h := range hosts {
		w.Until(2*time.Minute, fmt.Sprintf("%s misses %q", h.Name, want), func() bool {
			time.Sleep(time.Second)
			s := h.MustStatus()
			var shown *api.BackupWriter
			if i := slices.IndexFunc(s.Backups, func(b api.BackupWriter) bool { return b.Missing != "" }); i >= 0 {
				shown = &s.Backups[i]
			}
			return describe(shown, s.Problems) == want
		})
	}
}

// awaitExpectation waits until all hosts gossip one version of the expectation that is not old, and returns it.
func awaitExpectation(w *testcluster.World, old string) (version string) {
	w.Until(time.Minute, "all members have the news", func() bool {
		version = w.Hosts[0].Agent.Cluster.Tags()[cluster.TagBackups]
		return version != old && !slices.ContainsFunc(w.Hosts, func(h *testcluster.Host) bool { return h.Agent.Cluster.Tags()[cluster.TagBackups] != version })
	})
	return version
}

// TestBackupsOutliveTheirWriter: the cluster remembers the last backup while its host is off, over a blackout, and when
// the host has a new card or is removed.
func TestBackupsOutliveTheirWriter(t *testing.T) {
	founded(t, "n1 n2 v3+ m4+", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(4)
		n1, n2, m4 := w.Host("n1"), w.Host("n2"), w.Host("m4")
		noteBackup(m4, api.Backup{File: "last", At: time.Now()})
		setBackups(m4, 24*time.Hour)
		awaitExpectation(w, "")
		n1.RefusesOrder(api.Order{Verb: api.VerbBackupForget}, "m4 still writes backups")

		w.CutAllPower()
		w.Hosts = w.Hosts[:3]
		w.Start()
		awaitMissingWriter("m4 away last", w.Hosts...)

		w.Until(time.Minute, "there is an arbiter", func() bool { return n1.Arbiter() != "" })
		card := m4.Replacement("10.0.0.5", "card")
		w.Hosts = append(w.Hosts, card)
		card.JoinAndBoot(w.Token("n1", api.TokenSpec{Node: "m4", Replace: true}), n1.Arbiter())
		awaitMissingWriter("m4 unconfigured last backup-stopped.unconfigured", w.Hosts...)
		card.Shutdown()
		card.Boot()
		awaitMissingWriter("m4 unconfigured last backup-stopped.unconfigured", card, n1)

		card.Crash()
		w.Hosts = w.Hosts[:3]
		w.Until(time.Minute, "gossip has lost m4", func() bool { return !n1.Hears("m4") && !w.Host(n1.Arbiter()).Hears("m4") })
		n1.MustOrder(api.Order{Verb: api.VerbRemove, To: "m4"})
		awaitMissingWriter("m4 removed last backup-stopped.removed", w.Hosts...)

		if d := n2.MustOrder(api.Order{Verb: api.VerbBackupForget}); !strings.Contains(d.Text, "no longer expects backups from m4") {
			t.Errorf("forget: %s", d.Text)
		}
		awaitMissingWriter("", w.Hosts...)
	})
}

// TestOverdueBackup: a writer that is off is a problem of its own once a backup is overdue. Another writer ends that,
// and one whose schedule was turned off is not missed.
func TestOverdueBackup(t *testing.T) {
	founded(t, "n1 n2 v3+ m4+", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(4)
		n1, v3, m4 := w.Host("n1"), w.Host("v3"), w.Host("m4")
		noteBackup(m4, api.Backup{File: "last", At: time.Now().Add(-27 * time.Hour)})
		setBackups(m4, 24*time.Hour)
		version := awaitExpectation(w, "")
		m4.Crash()
		w.Hosts = w.Hosts[:3]
		awaitMissingWriter("m4 away last backup-stopped", w.Hosts...)
		for _, h := range w.Hosts {
			good, exported := scrape(h, "relevo_backup_ok")
			aged, _ := scrape(h, "relevo_backup_age_seconds")
			if exported != h.IsArbiter() || len(good) > 0 || slices.Contains(aged, "m4") != h.IsArbiter() {
				t.Errorf("%s exports relevo_backup_ok: %v, as 1 for %q, and the age for %q", h.Name, exported, good, aged)
			}
		}

		noteBackup(v3, api.Backup{File: "next", At: time.Now().Add(-27 * time.Hour)})
		setBackups(v3, 24*time.Hour)
		version = awaitExpectation(w, version)
		awaitMissingWriter("", w.Hosts...)

		setBackups(v3, 0)
		awaitExpectation(w, version)
		v3.Crash()
		awaitMissingWriter("", n1)
	})
}

// TestRequestedBackup: the status has the result of each request under its ID.
func TestRequestedBackup(t *testing.T) {
	run(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		w.LengthenLease()
		w.Found()
		n1, v3 := w.Host("n1"), w.Host("v3")
		setBackups(v3, 0)
		for _, tt := range []struct {
			stick   testStick
			addData bool
			want    api.BackupOutcome
			why     string
		}{
			{testStick{bad: true}, false, api.BackupTestFailed, "etcd ended"},
			{testStick{pulled: true}, false, api.BackupFailed, "it failed"},
			{testStick{}, true, api.BackupGood, ""},
		} {
			v3.Set(func() { addonsOf(v3).stick = tt.stick })
			begun := n1.MustOrder(api.Order{Verb: api.VerbBackup, Applications: tt.addData}).Backup
			n1.RefusesOrder(api.Order{Verb: api.VerbBackup}, "writes a backup already")
			noteBackup(v3, api.Backup{File: "by hand", At: time.Now(), Manual: true})
			var got api.BackupRequest
			w.Until(2*time.Minute, "the request has a result", func() bool {
				time.Sleep(5 * time.Second)
				got = *n1.MustStatus().Backups[0].Request
				return got.Outcome != api.BackupRunning
			})
			hasData := got.Backup != nil && len(got.Backup.WithData) > 0
			if got.ID != begun.ID || got.Outcome != tt.want || !strings.Contains(got.Why, tt.why) || hasData != tt.addData {
				t.Errorf("%+v: the request %s ends as %+v", tt, begun.ID, got)
			}
		}
	})
}
