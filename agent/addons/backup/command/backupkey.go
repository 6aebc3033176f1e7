package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"filippo.io/age"
	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/cmd/relevo/cli"
)

const confirmAdvice = "`sudo relevo backup key --confirm FILE` then tells relevo that you have it; - in place of FILE reads the standard input."

func newBackupKeyCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "key",
		Short: "Print the key for backups on FAT, or confirm that you have stored it",
		Long: "Print the private key to which this host encrypts backups on a disk that others can read, such\n" +
			"as FAT and exFAT. The first use generates it. Store it away from the cluster: without it those\n" +
			"backups cannot be opened once this host is lost.\n\n" +
			"`relevo status` asks for that until you show your copy, at the terminal or with --confirm. Only\n" +
			"then are nightly backups encrypted on a disk that has had unencrypted ones.",
		Args: cobra.NoArgs,
	}
	copyFile := cmd.Flags().String("confirm", "", "`file` with your copy of the key; - = the standard input")
	path := cmd.Flags().String("config", config.DefaultPath, "configuration `file`")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if _, err := ownConfig(a, *path); err != nil {
			return err
		}
		d := setup.Dialogue{In: cli.Interactive(cmd.InOrStdin()), Out: a.Stderr}
		if *copyFile == "" {
			_, err := handOverKey(cmd.Context(), a, d)
			return cli.AsRoot(err)
		}
		key, err := job.ReadKey()
		if errors.Is(err, fs.ErrNotExist) {
			return errors.New("this host has no key yet: `sudo relevo backup key` generates one")
		}
		if err != nil {
			return cli.AsRoot(err)
		}
		if isKeyFile(*copyFile) {
			return errors.New("that file would be lost with this host: store the key elsewhere, and type `sudo relevo backup key --confirm FILE` with that copy")
		}
		copies, err := readKeys(cmd, "--confirm", *copyFile)
		if err != nil {
			return err
		}
		if !hasKey(copies, key) {
			return errOtherKey
		}
		return noteStored(cmd.Context(), a, d, key)
	}
	return cmd
}

var errOtherKey = errors.New("that is not the key of this host: `sudo relevo backup key` prints it")

// isKeyFile reports whether path leads to this host's own key.
func isKeyFile(path string) bool {
	given, errGiven := os.Stat(path)
	own, errOwn := os.Stat(job.KeyFile)
	return errGiven == nil && errOwn == nil && os.SameFile(given, own)
}

func hasKey(keys []archive.Key, key *age.X25519Identity) bool {
	return slices.ContainsFunc(keys, func(other archive.Key) bool {
		classic, ok := other.(*age.X25519Identity)
		return ok && classic.String() == key.String()
	})
}

// handOverKey prints this host's key. At a terminal it asks for the owner's copy, and reports whether it got that.
func handOverKey(ctx context.Context, a *cli.App, d setup.Dialogue) (stored bool, err error) {
	key, err := job.MakeKey()
	if err != nil {
		return false, err
	}
	if _, err := fmt.Fprint(a.Stdout, job.KeyText(key)); err != nil {
		return false, err
	}
	d.Say("Store this key away from the cluster and from the backup disk, for instance in a password manager.")
	for d.In != nil {
		fmt.Fprint(d.Out, "Paste its line AGE-SECRET-KEY-… from there, or press Enter to do that later: ")
		line, _ := d.In.ReadString('\n') // the end of the input is an empty line
		if line = strings.TrimSpace(line); line == "" {
			break
		}
		copies, err := archive.ParseKeys([]byte(line))
		if hasKey(copies, key) {
			return true, noteStored(ctx, a, d, key)
		}
		if !strings.HasPrefix(line, "#") { // all lines of the key may be pasted
			d.Say("  %v", cmp.Or(err, errOtherKey))
		}
	}
	d.Say("%s", confirmAdvice)
	return false, nil
}

// noteStored tells the agent that the owner has the key.
func noteStored(ctx context.Context, a *cli.App, d setup.Dialogue, key *age.X25519Identity) error {
	agent, err := a.Client()
	if err != nil {
		return err
	}
	defer agent.Close()
	if err := job.Note(ctx, agent, a.Env("SUDO_USER"), api.BackupNote{StoredKey: key.Recipient().String()}); err != nil {
		return cli.AsRoot(err)
	}
	d.Say("That is the key. Backups on a disk that others can read are encrypted to it.\n" +
		"Earlier ones that are not encrypted stay readable until they are pruned, or you delete them.")
	return nil
}
