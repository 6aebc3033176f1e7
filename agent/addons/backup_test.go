package addons_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// testStick is the disk for a host's backups.
type testStick struct {
	pulled  bool
	bad     bool // the restore test fails
	written int
	tries   int
}

// writeBackup runs in the place of `relevo backup --scheduled`. Without the stick it is killed before it tells anything.
func writeBackup(ctx context.Context, h *testcluster.Host, addData bool) error {
	var s testStick
	h.Set(func() { addonsOf(h).stick.tries++; s = addonsOf(h).stick })
	if err := testcluster.Spend(ctx, time.Minute); err != nil || s.pulled {
		return errors.New("it failed")
	}
	h.Set(func() { addonsOf(h).stick.written++ })
	b := api.Backup{File: time.Now().String(), At: time.Now(), Checked: &api.Rehearsal{OK: true}}
	if addData {
		b.WithData = []string{"git"}
	}
	if s.bad {
		b.Checked = &api.Rehearsal{Node: "n2", Error: "etcd ended"}
	}
	noteBackup(h, b)
	return nil
}

// noteBackup tells the agent of a backup on the stick.
func noteBackup(h *testcluster.Host, b api.Backup) {
	note, _ := json.Marshal(api.BackupNote{Folder: "/media/usb", Written: &b})
	stream(h, api.PathBackupNote, note)
}

// stream gives the agent a stream as its socket does, and returns the answer.
func stream(h *testcluster.Host, path string, body []byte) string {
	w := httptest.NewRecorder()
	h.Agent.Mux.Streams[path](w, httptest.NewRequest(http.MethodPost, path, bytes.NewReader(body)))
	return w.Body.String()
}

// TestBackupSchedule: a voter writes a backup when it gets a directory, on request, and when the next is due. All
// members warn while that fails.
func TestBackupSchedule(t *testing.T) {
	run(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		w.LengthenLease()
		time.Sleep(30 * time.Minute) // of the wait for the full hour, while no agent runs
		w.Found()
		n1, v3 := w.Host("n1"), w.Host("v3")
		if _, err := n1.Order(api.Order{Verb: api.VerbBackup}); err == nil || !strings.Contains(err.Error(), "sudo relevo backup /media/usb") {
			t.Errorf("an order while no board has a folder: %v", err)
		}
		cfg := *v3.Config
		cfg.Backup.Folder, cfg.Backup.Every, cfg.Backup.At = "/media/usb", time.Hour, 0
		v3.Config = &cfg
		v3.Agent.Cluster.Live.Store(&cfg)
		has := func(want testStick) func() bool {
			return func() (is bool) { v3.Set(func() { is = addonsOf(v3).stick == want }); return is }
		}
		warns := func(what string) bool {
			s, err := n1.Ask().Status(t.Context())
			return err == nil && len(s.Backups) == 1 && slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, what) })
		}
		w.Until(12*time.Minute, "the first backup", has(testStick{written: 1, tries: 1}))

		v3.Set(func() { addonsOf(v3).stick.pulled = true })
		if _, err := n1.Order(api.Order{Verb: api.VerbBackup}); err != nil {
			t.Fatal(err)
		}
		w.Until(2*time.Minute, "n1 warns", func() bool { return warns("the last backup on v3 has failed") })
		v3.Shutdown()
		v3.Set(func() { addonsOf(v3).stick.pulled = false })
		v3.Boot()
		w.Until(time.Minute, "n1 warns after the restart of v3, too", func() bool { return warns("has failed") })

		w.Until(time.Hour, "the next is due", has(testStick{written: 2, tries: 3}))
		if late := time.Since(time.Now().Truncate(time.Hour)); late > 2*time.Minute || warns("backup") {
			t.Errorf("it was written %v after the hour; n1 warns: %v", late, warns("backup"))
		}
		for _, want := range api.Families() {
			if strings.HasPrefix(want.Name, "relevo_backup_") && !slices.ContainsFunc(v3.Ask().Metrics(), func(f api.Metric) bool { return f.Name == want.Name && len(f.Samples) == 1 }) {
				t.Errorf("v3 does not show %s", want.Name)
			}
		}
	})
}
