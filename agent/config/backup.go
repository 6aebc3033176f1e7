package config

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"filippo.io/age"
)

// Backup configures the backups that this host writes; see docs/backup.md.
type Backup struct {
	Folder       string        // "" = this host writes none by itself
	Every        time.Duration // 0 = only on request
	At           time.Duration // since midnight in local time
	CheckEvery   time.Duration // between two backups that are started; 0 = only on request
	Keep         Keep
	Recipients   []string // public keys of age; none = backups are not encrypted
	Applications bool     // their data is written, too
}

// Keep tells of how many days, weeks and months the last backup stays.
type Keep struct{ Days, Weeks, Months int }

// BackupDefaults returns the settings of a host without the section.
func BackupDefaults() Backup {
	return Backup{Every: 24 * time.Hour, At: 2 * time.Hour, CheckEvery: 7 * 24 * time.Hour, Keep: Keep{7, 4, 6}}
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
		value("recipients", list(&c.Recipients, 16, Recipient)),
		value("applications", boolean(&c.Applications)),
	}
}

// Recipient checks a public key of age, and returns it as age writes it.
func Recipient(s string) (string, error) {
	key := strings.ToLower(strings.TrimSpace(s))
	if strings.HasPrefix(key, "age-secret-key-") {
		return "", errors.New("is a private key, which must not be on this host: `age-keygen -y FILE` prints its public one, age1…")
	}
	if _, err := age.ParseX25519Recipient(key); err != nil {
		return "", fmt.Errorf("%s is no public key as `age-keygen` prints it, or has a typing error: age1 and 58 more characters", quote(s))
	}
	return key, nil
}

func (w *writer) backup(c Backup) {
	w.raw(0, "backup", "")
	w.str(1, "folder", c.Folder)
	w.raw(1, "every", orOffText(c.Every))
	w.str(1, "at", timeOfDayText(c.At))
	w.raw(1, "check_every", orOffText(c.CheckEvery))
	w.raw(1, "keep", "")
	w.raw(2, "days", strconv.Itoa(c.Keep.Days))
	w.raw(2, "weeks", strconv.Itoa(c.Keep.Weeks))
	w.raw(2, "months", strconv.Itoa(c.Keep.Months))
	w.list(1, "recipients", c.Recipients)
	w.raw(1, "applications", strconv.FormatBool(c.Applications))
}

// BackupSection returns the lines that make a host write a backup every night.
func BackupSection(c Backup) string {
	var w writer
	w.raw(0, "backup", "")
	w.str(1, "folder", c.Folder)
	if len(c.Recipients) > 0 {
		w.list(1, "recipients", c.Recipients)
	}
	if c.Applications {
		w.raw(1, "applications", "true")
	}
	return w.b.String()
}
