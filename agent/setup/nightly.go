package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/durable"
)

// OfferNightly offers to write a backup into a folder every night, with the recipients of conf. present is the folder
// that the configuration at path has; if that is the same, only the recipients are new.
func (e Dialogue) OfferNightly(ctx context.Context, path, folder string, conf config.Backup, present string) error {
	question := "Write one into " + folder + " every night"
	if present == folder {
		question = "Encrypt the nightly ones to these keys, too"
	}
	if e.In == nil && !e.Yes {
		switch present {
		case "":
			e.Say("To write one every night, run this again with --nightly.")
		case folder:
			e.Say("The nightly ones are not encrypted to these keys: to change that, run this again with --nightly.")
		}
		return nil
	}
	if agreed, err := e.Agreed(question); err != nil || !agreed {
		return err
	}
	if err := setBackupFolder(path, folder, conf.Recipients); err != nil {
		return fmt.Errorf("the backup is written, but %s was not changed: %w; add these lines, then `sudo systemctl reload relevo`:\n%s", path, err, config.BackupSection(folder, conf.Recipients))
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
	e.Say("This board writes one, "+how+", every %s, at %02d:%02d, and keeps the last of %d days, %d weeks and %d months: see `backup:` in %s.",
		config.Short(conf.Every), int(conf.At.Hours()), int(conf.At.Minutes())%60, conf.Keep.Days, conf.Keep.Weeks, conf.Keep.Months, path)
	return nil
}

func setBackupFolder(path, folder string, recipients []string) error {
	return durable.Edit(path, func(was []byte) ([]byte, error) { return textWithBackupFolder(was, path, folder, recipients) })
}

// textWithBackupFolder adds the section to a configuration. Only one that has it already is written anew as a whole.
func textWithBackupFolder(was []byte, path, folder string, recipients []string) (text []byte, err error) {
	section := []byte("\n# Backups that this host writes: docs/backup.md.\n" + config.BackupSection(folder, recipients))
	if bytes.Contains(was, []byte("\r\n")) {
		section = bytes.ReplaceAll(section, []byte("\n"), []byte("\r\n"))
	}
	check := func(text []byte) error {
		c, err := config.Parse(bytes.NewReader(text), path)
		if err == nil && c.Backup.Folder != folder {
			err = errors.New("the new lines would have no effect")
		}
		return err
	}
	text = slices.Concat(was, section)
	if !utf8.Valid(was) || check(text) != nil {
		if text, err = config.Edit(was, path, map[string]any{"backup.folder": folder, "backup.recipients": append([]string{}, recipients...)}); err == nil {
			err = check(text)
		}
	}
	return text, err
}
