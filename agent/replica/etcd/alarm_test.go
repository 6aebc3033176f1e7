//go:build e2e

package etcd

import (
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/replica/etcd/etcdtest"
)

// TestRefusedDuringAlarm: writes that etcd has logged and refused do not appear after a kill and a jump. The alarm is
// first in the log alone, then in the database, and then lifted in the log alone.
func TestRefusedDuringAlarm(t *testing.T) {
	each(t, func(t *testing.T, program string) {
		dir := filepath.Join(t.TempDir(), "a")
		s := etcdtest.Start(t, program, dir, "n1", nil)
		s.Put("/registry/a", "1", "")
		s.Stop()
		s = etcdtest.Start(t, program, dir, "n1", nil, lateCommits)
		alarm := func(action string) {
			s.Call("/v3/maintenance/alarm", map[string]any{"action": action, "memberID": "1", "alarm": "NOSPACE"})
		}
		put := map[string]any{"key": []byte("/registry/refused"), "value": []byte("1")}
		alarm("ACTIVATE")
		for term := uint64(2); term <= 4; term++ {
			s.Refuses("/v3/kv/put", put)
			s.Refuses("/v3/kv/txn", map[string]any{"success": []any{map[string]any{"request_put": put}}})
			if term == 4 {
				alarm("DEACTIVATE")
				s.Put("/registry/b", "1", "")
			}
			want := s.Objects()
			s.Kill()
			if _, err := Bump(t.Context(), dir, term, 1000); err != nil {
				t.Fatal(err)
			}
			s = etcdtest.Start(t, program, dir, "n1", nil, lateCommits)
			if got := s.Objects(); got != want {
				t.Fatalf("term %d: got\n%s\nwant\n%s", term, got, want)
			}
		}
		s.Put("/registry/c", "1", "")
	})
}
