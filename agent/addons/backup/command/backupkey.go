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

const storeAdvice = "This host keeps the key, and you have to store it elsewhere too. " + confirmAdvice

func newBackupKeyCommand(a *cli.App, keyFile string) *cobra.Command {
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
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (cli.Result, error) {
		cfg, err := ownConfig(a, *path)
		if err != nil {
			return cli.Result{}, err
		}
		d := a.Dialogue(cmd)
		d.Out = a.Stderr
		if *copyFile == "" {
			result, err := showKey(cmd.Context(), a, d, cfg.Node, keyFile)
			return result, cli.AsRoot(err)
		}
		key, err := job.ReadKey(keyFile)
		if errors.Is(err, fs.ErrNotExist) {
			return cli.Result{}, errors.New("this host has no key yet: `sudo relevo backup key` generates one")
		}
		if err != nil {
			return cli.Result{}, cli.AsRoot(err)
		}
		if isSameFile(*copyFile, keyFile) {
			return cli.Result{}, errors.New("that file would be lost with this host: store the key elsewhere, and type `sudo relevo backup key --confirm FILE` with that copy")
		}
		copies, err := readKeys(cmd, "--confirm", *copyFile)
		if err != nil {
			return cli.Result{}, err
		}
		if !hasKey(copies, key) {
			return cli.Result{}, errOtherKey
		}
		changed, err := noteStored(cmd.Context(), a, d, cfg.Node, key)
		return cli.Result{Changed: changed}, err
	})
	return cmd
}

var errOtherKey = errors.New("that is not the key of this host: `sudo relevo backup key` prints it")

// isSameFile reports whether path leads to keyFile.
func isSameFile(path, keyFile string) bool {
	given, errGiven := os.Stat(path)
	own, errOwn := os.Stat(keyFile)
	return errGiven == nil && errOwn == nil && os.SameFile(given, own)
}

func hasKey(keys []archive.Key, key *age.X25519Identity) bool {
	return slices.ContainsFunc(keys, func(other archive.Key) bool {
		classic, ok := other.(*age.X25519Identity)
		return ok && classic.String() == key.String()
	})
}

// showKey hands this host's key over, and generates it if there is none.
func showKey(ctx context.Context, a *cli.App, d setup.Dialogue, node, keyFile string) (cli.Result, error) {
	_, readErr := job.ReadKey(keyFile)
	key, err := job.MakeKey(keyFile)
	if err != nil {
		return cli.Result{}, err
	}
	result := cli.Result{Changed: readErr != nil, Details: map[string]string{"key": key.String()}}
	if !a.ForScript() {
		_, err = handOverKey(ctx, a, d, node, key)
	}
	return result, setup.Unfinished(err, "the key is not confirmed. "+storeAdvice)
}

// handOverKey prints this host's key. At a terminal it asks for the owner's copy, and reports whether it got that.
func handOverKey(ctx context.Context, a *cli.App, d setup.Dialogue, node string, key *age.X25519Identity) (stored bool, err error) {
	if _, err := fmt.Fprint(a.Stdout, job.KeyText(key)); err != nil {
		return false, err
	}
	d.Say("Store this key away from the cluster and from the backup disk, for instance in a password manager.")
	for d.In != nil {
		line, err := d.Prompt("Paste its line AGE-SECRET-KEY-… from there, or press Enter to do that later")
		if err != nil {
			return false, err
		}
		if line == "" {
			break
		}
		copies, err := archive.ParseKeys([]byte(line))
		if hasKey(copies, key) {
			_, err := noteStored(ctx, a, d, node, key)
			return true, err
		}
		if !strings.HasPrefix(line, "#") { // all lines of the key may be pasted
			d.Say("  %v", cmp.Or(err, errOtherKey))
		}
	}
	d.Say("%s", confirmAdvice)
	return false, nil
}

// noteStored tells the agent that the owner has the key of this host, node, and reports whether that is news.
func noteStored(ctx context.Context, a *cli.App, d setup.Dialogue, node string, key *age.X25519Identity) (changed bool, err error) {
	agent, err := a.Client()
	if err != nil {
		return false, err
	}
	defer agent.Close()
	all, _ := agent.Backups(ctx) // The note reports an agent that does not answer.
	if slices.ContainsFunc(all.Writers, func(w api.BackupWriter) bool { return w.Node == node && w.StoredKey == key.Recipient().String() }) {
		d.Say("That is the key, and relevo knows that you have it. Nothing was changed.")
		return false, nil
	}
	if err := job.Note(ctx, agent, a.Env("SUDO_USER"), api.BackupNote{StoredKey: key.Recipient().String()}); err != nil {
		return false, cli.AsRoot(err)
	}
	d.Say("That is the key. Backups on a disk that others can read are encrypted to it.\n" +
		"Earlier ones that are not encrypted stay readable until they are pruned, or you delete them.")
	return true, nil
}
