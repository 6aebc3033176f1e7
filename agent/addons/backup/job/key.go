package job

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"filippo.io/age"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/health/storage"
)

// KeyFile has the key that a host generates for backups on a disk that every user can read. It stays on the host:
// root there can take a backup anyway, and the key must not be lost with the owner's only copy. The candidates get it too,
// see [RingFile].
const KeyFile = "/etc/relevo/backup.key"

// ReadKey returns the key in a file such as [KeyFile].
func ReadKey(path string) (*age.X25519Identity, error) {
	text, err := durable.ReadBounded(path, 64<<10)
	if err != nil {
		return nil, err
	}
	keys, err := archive.ParseKeys(text)
	if err == nil {
		if key, ok := keys[0].(*age.X25519Identity); ok {
			return key, nil
		}
		err = errors.New("relevo has not generated that key")
	}
	return nil, fmt.Errorf("read %s: %w; put your copy there, or move the file away to get a new key", path, err)
}

// MakeKey works like [ReadKey], but first generates the key if there is none.
func MakeKey(path string) (*age.X25519Identity, error) {
	const advice = "name a key of your own with --recipient, see docs/backup.md"
	if key, err := ReadKey(path); !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}
	if kind, err := storage.InMemory("/", filepath.Dir(path)); err == nil && kind != "" {
		return nil, fmt.Errorf("a key in %s would be lost at the next boot (%s): %s", path, kind, advice)
	}
	//lint:ignore SA1019 Debian's age cannot open a backup with a post-quantum key.
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, err
	}
	// Another command may have been quicker, and then its key counts.
	if err := durable.New(path, []byte(KeyText(key)), 0o600); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("save a key for backups: %w; %s", err, advice)
	}
	return ReadKey(path)
}

// KeyText returns a key as age-keygen writes it.
func KeyText(key *age.X25519Identity) string {
	return fmt.Sprintf("# opens backups of relevo\n# public key: %s\n%s\n", key.Recipient(), key)
}

// encryptionChoice is what becomes of a backup that names no recipient, on a disk that others can read.
type encryptionChoice struct {
	key         string // public; "" = the backup is not encrypted
	isKeyStored bool   // the owner has the key
	waits       bool   // unattended backups are not encrypted until then
}

// chooseEncryption encrypts to the generated key, unless that would change backups that nobody watches: those on a disk
// that has had unencrypted ones, by the schedule or by a script. Their owner may not know of the key.
func (w Write) chooseEncryption(at folder.Place, own api.BackupWriter) (s encryptionChoice, err error) {
	habit := slices.ContainsFunc(own.Unencrypted, at.OnSameDisk) || hasUnencrypted(at.Path)
	if habit && !w.Attended && own.StoredKey == "" { // it needs no key, so nothing about one can fail it
		return encryptionChoice{waits: true}, nil
	}
	key, err := w.MakeKey()
	if err != nil {
		return s, fmt.Errorf("others can read %s (%s), so the backup has to be encrypted: %w", at.Path, at.Mount.Kind, err)
	}
	s.key = key.Recipient().String()
	s.isKeyStored = s.key == own.StoredKey
	s.waits = habit && own.StoredKey == ""
	return s, nil
}

// hasUnencrypted reports whether a directory has an unencrypted backup. A host that has taken a schedule over, as by a
// restore or with a new card, has no record of those.
func hasUnencrypted(dir string) bool {
	found, _ := folder.List(dir) // a disk that cannot be read fails the backup anyway
	return slices.ContainsFunc(found, func(b api.Backup) bool { return !b.Encrypted })
}

// warning asks the owner to store the key.
func (s encryptionChoice) warning(at folder.Place) string {
	others := fmt.Sprintf("%s (%s) keeps no mode 0600", at.Path, at.Mount.Kind)
	if s.key == "" {
		return others + ", so others can read every secret of the cluster: type `sudo relevo backup key`; once you have stored that key, backups there are encrypted"
	}
	return others + ", so the backup is encrypted, to a key that only the cluster has: type `sudo relevo backup key`, and store it elsewhere"
}
