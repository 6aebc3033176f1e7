package job

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"filippo.io/age"

	"relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/health/storage"
)

func TestChooseSealing(t *testing.T) {
	//lint:ignore SA1019 Most backups have a classic key.
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	public := key.Recipient().String()
	stick := folder.Place{Path: "/media/usb/tuesday", Mount: storage.Mount{Point: "/media/usb", Kind: "exfat"}}
	monday := []string{"/media/usb/monday"}
	for name, c := range map[string]struct {
		own      api.BackupWriter
		attended bool
		want     encryptionChoice
	}{
		"the first":                    {want: encryptionChoice{key: public}},
		"others were on another disk":  {own: api.BackupWriter{Unencrypted: []string{"/media/usb2"}}, want: encryptionChoice{key: public}},
		"an existing schedule":         {own: api.BackupWriter{Unencrypted: monday}, want: encryptionChoice{waits: true}},
		"a person beside it":           {own: api.BackupWriter{Unencrypted: monday}, attended: true, want: encryptionChoice{key: public, waits: true}},
		"its owner has the key":        {own: api.BackupWriter{Unencrypted: monday, StoredKey: public}, want: encryptionChoice{key: public, isKeyStored: true}},
		"the key was replaced by hand": {own: api.BackupWriter{Unencrypted: monday, StoredKey: "age1other"}, want: encryptionChoice{key: public}},
	} {
		w := Write{Config: &config.Config{}, Attended: c.attended, MakeKey: func() (*age.X25519Identity, error) { return key, nil }}
		got, err := w.chooseEncryption(stick, w.ownWriter(api.Backups{Writers: []api.BackupWriter{c.own}}))
		if err != nil || got != c.want {
			t.Errorf("%s: %+v, %v; want %+v", name, got, err, c.want)
		}
	}
}

// TestScheduleOnNewCardWaitsForTheKey has a host that knows nothing of the backups on its stick.
func TestScheduleOnNewCardWaitsForTheKey(t *testing.T) {
	for _, encrypted := range []bool{false, true} {
		stick := folder.Place{Path: t.TempDir()}
		if err := os.WriteFile(filepath.Join(stick.Path, folder.Name("home", time.Now(), encrypted)), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		//lint:ignore SA1019 Most backups have a classic key.
		got, err := Write{MakeKey: age.GenerateX25519Identity}.chooseEncryption(stick, api.BackupWriter{})
		if err != nil || (got.key != "") != encrypted || got.waits == encrypted {
			t.Errorf("beside a backup that is encrypted: %t, it chooses %+v (%v)", encrypted, got, err)
		}
	}
}
