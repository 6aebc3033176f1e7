package agent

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
)

// testStick is the disk for a host's backups.
type testStick struct {
	pulled  bool
	written int
	tries   int
}

// writeBackup runs in the place of `relevo backup --scheduled`. Without the stick it is killed before it tells anything.
func (h *testHost) writeBackup(ctx context.Context) error {
	var s testStick
	h.set(func() { h.stick.tries++; s = h.stick })
	if err := spend(ctx, time.Minute); err != nil || s.pulled {
		return errors.New("it failed")
	}
	h.set(func() { h.stick.written++ })
	note, _ := json.Marshal(api.BackupNote{Folder: "/media/usb", Written: &api.Backup{File: time.Now().String(), At: time.Now(), Checked: &api.Rehearsal{OK: true}}})
	h.stream(api.PathBackupNote, note)
	return nil
}

// stream gives the agent a stream as its socket does, and returns the answer.
func (h *testHost) stream(path string, body []byte) string {
	w := httptest.NewRecorder()
	h.agent.door.mux.Streams[path](w, httptest.NewRequest(http.MethodPost, path, bytes.NewReader(body)))
	return w.Body.String()
}

// TestWholeBackupSchedule: a voter writes a backup when it gets a folder, on request, and when the next is due. All
// members warn while that fails.
func TestWholeBackupSchedule(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, v3 := w.host("n1"), w.host("v3")
		if _, err := n1.order(api.Order{Verb: api.VerbBackup}); err == nil || !strings.Contains(err.Error(), "sudo relevo backup /media/usb") {
			t.Errorf("an order while no board has a folder: %v", err)
		}
		cfg := *v3.cfg
		cfg.Backup.Folder, cfg.Backup.Every, cfg.Backup.At = "/media/usb", time.Hour, 0
		v3.cfg = &cfg
		v3.agent.cluster.Live.Store(&cfg)
		has := func(want testStick) func() bool {
			return func() (is bool) { v3.set(func() { is = v3.stick == want }); return is }
		}
		warns := func(what string) bool {
			s, err := n1.ask().Status(t.Context())
			return err == nil && len(s.Backups) == 1 && slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, what) })
		}
		w.until(12*time.Minute, "the first backup", has(testStick{written: 1, tries: 1}))

		v3.set(func() { v3.stick.pulled = true })
		if _, err := n1.order(api.Order{Verb: api.VerbBackup}); err != nil {
			t.Fatal(err)
		}
		w.until(2*time.Minute, "n1 warns", func() bool { return warns("the last backup on v3 has failed") })
		v3.shutdown()
		v3.set(func() { v3.stick.pulled = false })
		v3.boot()
		w.until(time.Minute, "n1 warns after the restart of v3, too", func() bool { return warns("has failed") })

		w.until(time.Hour, "the next is due", has(testStick{written: 2, tries: 3}))
		if late := time.Since(time.Now().Truncate(time.Hour)); late > 2*time.Minute || warns("backup") {
			t.Errorf("it was written %v after the hour; n1 warns: %v", late, warns("backup"))
		}
		for _, want := range api.Families() {
			if strings.HasPrefix(want.Name, "relevo_backup_") && !slices.ContainsFunc(v3.ask().Metrics(), func(f api.Metric) bool { return f.Name == want.Name && len(f.Samples) == 1 }) {
				t.Errorf("v3 does not show %s", want.Name)
			}
		}
	})
}
