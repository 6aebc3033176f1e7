package addons_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"filippo.io/age"

	"relevo.dev/relevo/agent/addons/backup"
	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

func backupKeyFile(h *testcluster.Host) string { return filepath.Join(h.Config.DataDir, "backup.key") }

// putBackupKey gives a host a key, as the command does, and returns its public half.
func putBackupKey(t *testing.T, h *testcluster.Host) string {
	//lint:ignore SA1019 Generated keys are classic ones.
	key, err := age.GenerateX25519Identity()
	if err == nil {
		err = os.WriteFile(backupKeyFile(h), []byte(job.KeyText(key)), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return key.Recipient().String()
}

// getsBackupKey reports whether a host has a key within a minute.
func getsBackupKey(h *testcluster.Host, public string) bool {
	for range 60 {
		if job.HeldKeys(backupKeyFile(h))[public] != nil {
			return true
		}
		time.Sleep(time.Second)
	}
	return false
}

// TestCandidatesGetBackupKeys has a key from before an upgrade, and a new one. n2 first runs when their host is gone.
func TestCandidatesGetBackupKeys(t *testing.T) {
	founded(t, "n1 n2 v3+ v4+ v5", func(t *testing.T, w *testcluster.World) {
		n1, n2, writer, other := w.Host("n1"), w.Host("n2"), w.Host("v3"), w.Host("v4")
		n2.Shutdown()
		writer.Shutdown()
		old := putBackupKey(t, writer)
		writer.Boot()
		if !getsBackupKey(n1, old) {
			t.Fatal("n1 lacks the key that v3 had at its start")
		}
		newer := putBackupKey(t, writer)
		noteBackup(writer, api.Backup{File: "b", At: time.Now(), Encrypted: true, Key: newer})
		if !getsBackupKey(n1, newer) {
			t.Fatal("n1 lacks the key of a new backup")
		}
		writer.Shutdown()
		n2.Boot()
		if !getsBackupKey(n2, old) || !getsBackupKey(n2, newer) {
			t.Error("n2 has not got the keys from n1")
		}
		if info, err := os.Stat(job.RingFile(backupKeyFile(n2), n2.Agent.Cluster.Identity.ClusterID())); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("the file of n2: %v, %v", info, err)
		}
		var answer map[string]string
		err := other.Agent.Cluster.Ask(t.Context(), "n1", backup.PathGeneratedKeys, struct{}{}, &answer)
		if err == nil || len(job.HeldKeys(backupKeyFile(other))) > 0 {
			t.Errorf("v4 is no candidate, and gets keys: %v", err)
		}
	})
}
