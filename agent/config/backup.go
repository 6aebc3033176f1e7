package config

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"filippo.io/age"
	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/yamledit"
	"relevo.dev/relevo/agent/util/yamlread"
)

// Backup configures the backups that this host writes; see docs/backup.md.
type Backup struct {
	Folder       string        // "" = this host writes none by itself
	Every        time.Duration // 0 = only on request
	At           time.Duration // since midnight in local time
	CheckEvery   time.Duration // between two backups that are started; 0 = only on request
	Keep         Keep
	Recipients   []string // public keys of age; none = a generated one, and only on a disk that others can read
	Applications bool     // the data of applications and protected services is written, too
	// ApplicationsSet means that a file has that key. Up to release 9 its absence meant false.
	ApplicationsSet bool
}

// Keep tells of how many days, weeks and months the last backup stays.
type Keep struct{ Days, Weeks, Months int }

// BackupDefaults returns the settings of a host without the section.
func BackupDefaults() Backup {
	return Backup{Every: 24 * time.Hour, At: 2 * time.Hour, CheckEvery: 7 * 24 * time.Hour, Keep: Keep{7, 4, 6}, Applications: true}
}

func backup(c *Backup) []field {
	return []field{
		value("folder", orEmpty(&c.Folder, absPath(&c.Folder))),
		value("every", orOff(&c.Every, duration(&c.Every, time.Hour, 90*24*time.Hour))),
		value("at", timeOfDay(&c.At)),
		value("check_every", orOff(&c.CheckEvery, duration(&c.CheckEvery, time.Hour, 90*24*time.Hour))),
		section("keep", func() []field {
			return []field{
				value("days", integer(&c.Keep.Days, 0, 366)),
				value("weeks", integer(&c.Keep.Weeks, 0, 104)),
				value("months", integer(&c.Keep.Months, 0, 120)),
			}
		}),
		value("recipients", recipients(&c.Recipients)),
		value("applications", binding{c.Applications, func(d *decoder, n *yaml.Node, path string) {
			c.ApplicationsSet = true
			d.Boolean(&c.Applications)(n, path)
		}}),
	}
}

func recipients(p *[]string) binding {
	return binding{*p, func(d *decoder, n *yaml.Node, path string) {
		list(p, 16, Recipient).set(d, n, path)
		if err := CheckRecipientMix(*p); err != nil {
			d.Fail(n, path, "%v", err)
		}
	}}
}

const (
	postQuantumPrefix = "age1pq1"
	classicKeyLength  = 62
)

// Recipient checks a public key of age, and returns it as age writes it.
func Recipient(s string) (string, error) {
	const advice = "use the public key that `age-keygen` or `age-keygen -pq` prints"
	key := strings.ToLower(strings.TrimSpace(s))
	var err error
	switch {
	case strings.Contains(key, "age-secret-key-"), strings.Contains(key, "age-plugin-"), strings.Contains(key, "private key-----"):
		return "", errors.New("is a private key, which must not be on this host: `age-keygen -y FILE` prints its public one, age1…")
	case strings.HasPrefix(key, "ssh-"), strings.HasPrefix(key, "ecdsa-"), strings.HasPrefix(key, "sk-"):
		// age's package for them would add 200 kB to the binary.
		return "", fmt.Errorf("%s: SSH keys are not supported: %s", yamlread.Quote(s), advice)
	case strings.HasPrefix(key, postQuantumPrefix):
		_, err = age.ParseHybridRecipient(key)
	case !strings.HasPrefix(key, "age1"):
		return "", fmt.Errorf("%s does not begin with age1, and files of recipients are not supported: %s", yamlread.Quote(s), advice)
	case strings.Count(key, "1") > 1 && len(key) != classicKeyLength: // age1NAME1…, rather than an l that was read as 1
		return "", fmt.Errorf("%s: keys of age plugins and hardware tokens are not supported: %s", yamlread.Quote(s), advice)
	default:
		//lint:ignore SA1019 Owners bring classic keys.
		_, err = age.ParseX25519Recipient(key)
	}
	if err != nil {
		return "", fmt.Errorf("%s is incomplete or has a typing error: `age-keygen -y FILE` prints the public key again", yamlread.Quote(s))
	}
	return key, nil
}

// CheckRecipientMix refuses what age would refuse only when a backup is due. The keys are results of [Recipient].
func CheckRecipientMix(keys []string) error {
	for _, key := range keys {
		if strings.HasPrefix(key, postQuantumPrefix) != strings.HasPrefix(keys[0], postQuantumPrefix) {
			return errors.New("post-quantum keys (age1pq1…) cannot be mixed with classic ones, which would undo their protection: use one kind")
		}
	}
	return nil
}

// BackupSection returns the lines that make a host write a backup every night.
func BackupSection(c Backup) string {
	var w writer
	w.raw(0, "backup", "")
	w.str(1, "folder", c.Folder)
	if len(c.Recipients) > 0 {
		w.list(1, "recipients", c.Recipients)
	}
	w.raw(1, "applications", strconv.FormatBool(c.Applications))
	return w.b.String()
}

// SetBackup sets the directory, the recipients and the applications of nightly backups in a configuration.
func SetBackup(was []byte, path string, conf Backup) ([]byte, error) {
	text, err := yamledit.Merge(Editable(was), "# Backups that this host writes: docs/backup.md.\n"+BackupSection(conf))
	if err != nil {
		return nil, err
	}
	unset := map[string]any{}
	if len(conf.Recipients) == 0 {
		unset["backup.recipients"] = nil
	}
	text, err = Edit(text, path, unset)
	if err != nil {
		return nil, err
	}
	if _, err := ParseEdited(text, path, "backup.folder", "backup.recipients", "backup.applications"); err != nil {
		return nil, err
	}
	return text, nil
}
