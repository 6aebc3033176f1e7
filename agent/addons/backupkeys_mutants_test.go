//go:build mutants

package addons_test

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/backup"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

func TestNegativeControlsOfBackupKeys(t *testing.T) {
	backup.SwitchOff("key sharing")
	defer backup.SwitchOff("")
	runSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Found()
		key := putBackupKey(t, w.Host("v3"))
		noteBackup(w.Host("v3"), api.Backup{File: "b", At: time.Now(), Encrypted: true, Key: key})
		if getsBackupKey(w.Host("n1"), key) {
			t.Error("n1 has the key although it collects none")
		}
	})
}
