package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"os"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/durable"
)

// OfferNightly offers to write a backup every night, with the directory, the recipients and the applications of conf.
// present is what the configuration at path has. encrypted tells whether they will be, which the disk may decide.
func OfferNightly(ctx context.Context, d setup.Dialogue, path string, conf, present config.Backup, encrypted bool) error {
	folder := conf.Folder
	question := "Write one into " + folder + " every night"
	differs := "are not encrypted to these keys"
	switch {
	case present.Folder != folder:
	case conf.Applications == present.Applications:
		question = "Encrypt the nightly ones to these keys, too"
	case conf.Applications:
		question = "Write the nightly ones like this one, with the data of applications"
		differs = "have no data of applications"
	default:
		question = "Write the nightly ones like this one, without the data of applications"
		differs = "have the data of applications"
	}
	if d.In == nil && !d.Yes {
		switch present.Folder {
		case "":
			d.Say("To write one every night, run this again with --nightly.")
		case folder:
			d.Say("The nightly ones %s: to change that, run this again with --nightly.", differs)
		}
		return nil
	}
	if agreed, err := d.Agreed(question); err != nil || !agreed {
		return setup.Unfinished(err, "the backup is written, and the schedule is unchanged: the same command with --nightly changes it")
	}
	if err := setBackupFolder(path, conf); errors.Is(err, config.ErrOverridden) {
		return fmt.Errorf("the backup is written, but not scheduled: %w", err)
	} else if err != nil {
		return fmt.Errorf("the backup is written, but %s was not changed: %w; add these lines, then `sudo systemctl reload relevo`:\n%s", path, err, config.BackupSection(conf))
	}
	if path == config.DefaultPath {
		if err := setup.AgentUnit(ctx, "reload"); err != nil {
			return err
		}
	}
	how := "not encrypted"
	if encrypted {
		how = "encrypted"
	}
	if conf.Applications {
		how += ", with the data of applications and protected services"
	} else {
		how += ", without the data of applications and protected services"
	}
	d.Say("This host writes one, "+how+", every %s, at %02d:%02d, and keeps the last of %d days, %d weeks and %d months: see `backup:` in %s.",
		config.Short(conf.Every), int(conf.At.Hours()), int(conf.At.Minutes())%60, conf.Keep.Days, conf.Keep.Weeks, conf.Keep.Months, path)
	return nil
}

// CheckNotOverridden returns an error if a drop-in would keep the schedule conf from having its effect.
func CheckNotOverridden(path string, conf config.Backup) error {
	text, err := os.ReadFile(path)
	if err == nil {
		_, err = config.SetBackup(text, path, conf)
	}
	if errors.Is(err, config.ErrOverridden) {
		return err
	}
	return nil // Another obstacle must not prevent the backup. OfferNightly reports it.
}

func setBackupFolder(path string, conf config.Backup) error {
	return durable.Edit(path, func(was []byte) ([]byte, error) { return config.SetBackup(was, path, conf) })
}
