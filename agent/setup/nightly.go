package setup

import (
	"bytes"
	"context"
	"fmt"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/yamledit"
)

// OfferNightly offers to write a backup every night, with the folder, the recipients and the applications of conf.
// present is what the configuration at path has.
func (e Dialogue) OfferNightly(ctx context.Context, path string, conf, present config.Backup) error {
	folder := conf.Folder
	question := "Write one into " + folder + " every night"
	differs := "are not encrypted to these keys"
	switch {
	case present.Folder != folder:
	case conf.Applications == present.Applications:
		question = "Encrypt the nightly ones to these keys, too"
	case conf.Applications:
		question, differs = "Write the nightly ones like this one, with the data of applications", "have no data of applications"
	default:
		question, differs = "Write the nightly ones like this one, without the data of applications", "have the data of applications"
	}
	if e.In == nil && !e.Yes {
		switch present.Folder {
		case "":
			e.Say("To write one every night, run this again with --nightly.")
		case folder:
			e.Say("The nightly ones %s: to change that, run this again with --nightly.", differs)
		}
		return nil
	}
	if agreed, err := e.Agreed(question); err != nil || !agreed {
		return err
	}
	if err := setBackupFolder(path, conf); err != nil {
		return fmt.Errorf("the backup is written, but %s was not changed: %w; add these lines, then `sudo systemctl reload relevo`:\n%s", path, err, config.BackupSection(conf))
	}
	if path == config.DefaultPath {
		if err := agentUnit(ctx, "reload"); err != nil {
			return err
		}
	}
	how := "not encrypted"
	if len(conf.Recipients) > 0 {
		how = "encrypted"
	}
	if conf.Applications {
		how += ", with the data of applications"
	}
	e.Say("This board writes one, "+how+", every %s, at %02d:%02d, and keeps the last of %d days, %d weeks and %d months: see `backup:` in %s.",
		config.Short(conf.Every), int(conf.At.Hours()), int(conf.At.Minutes())%60, conf.Keep.Days, conf.Keep.Weeks, conf.Keep.Months, path)
	return nil
}

func setBackupFolder(path string, conf config.Backup) error {
	return durable.Edit(path, func(was []byte) ([]byte, error) { return textWithBackupFolder(was, path, conf) })
}

// textWithBackupFolder sets the directory, the recipients and the applications of nightly backups in a configuration.
func textWithBackupFolder(was []byte, path string, conf config.Backup) ([]byte, error) {
	text, err := yamledit.Merge(config.Editable(was), "# Backups that this host writes: docs/backup.md.\n"+config.BackupSection(conf))
	if err != nil {
		return nil, err
	}
	unset := map[string]any{}
	if len(conf.Recipients) == 0 {
		unset["backup.recipients"] = nil
	}
	if !conf.Applications {
		unset["backup.applications"] = nil
	}
	text, err = config.Edit(text, path, unset)
	if err != nil {
		return nil, err
	}
	if _, err := config.Parse(bytes.NewReader(text), path); err != nil {
		return nil, err
	}
	return text, nil
}
