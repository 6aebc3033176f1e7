package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"filippo.io/age"
	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/cmd/relevo/cli"
)

const confirmAdvice = "From the machine that has your copy, `ssh HOST sudo relevo backup key --confirm - <key.txt` then tells relevo that you have it."

const storeAdvice = "This host keeps the key, and you have to store it elsewhere too. " + confirmAdvice

func newBackupKeyCommand(a *cli.App, keyFile string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "key",
		Short: "Print the key for backups on FAT, or confirm that you have stored it",
		Long: "Print the private key to which this host encrypts backups on a disk that others can read, such\n" +
			"as FAT and exFAT. The first use on the host that writes them generates it. Every candidate\n" +
			"gets it, and prints it too. Store the keys away from the cluster: without them those\n" +
			"backups cannot be opened once this host and the candidates are lost.\n\n" +
			"`relevo status` asks for that until you show your copy, at the terminal or with --confirm. Only\n" +
			"then are nightly backups encrypted on a disk that has had unencrypted ones. A file on a disk of\n" +
			"this host is no such copy.",
		Args: cobra.NoArgs,
	}
	copyFile := cmd.Flags().String("confirm", "", "`file` with your copy of the key, on a network share; - = the standard input")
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
			return cli.Result{}, errors.New("this host has generated no key: type `sudo relevo backup key` on the host that writes the backups; if that is off, keep your copy until it is back")
		}
		if err != nil {
			return cli.Result{}, cli.AsRoot(err)
		}
		if isOnThisHost(*copyFile, cmd.InOrStdin()) {
			return cli.Result{}, errors.New("that file is on this host, and would be lost with it: store the key elsewhere, and paste it into `sudo relevo backup key`; " +
				"or type `ssh " + cfg.Node + " sudo relevo backup key --confirm - <key.txt` on the machine that has it")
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

// networkFileSystems are those whose files lie on another machine, as statfs names them.
var networkFileSystems = []uint32{unix.NFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.CEPH_SUPER_MAGIC}

// isOnThisHost reports whether path is a file in this host's memory or on a disk that is plugged into it, which may well
// be the one with the backups. The path - stands for stdin. Where a pipe or a terminal has its text from cannot be seen.
func isOnThisHost(path string, stdin io.Reader) bool {
	if path == "-" {
		file, isFile := stdin.(*os.File)
		if !isFile {
			return false
		}
		path = fmt.Sprint("/proc/self/fd/", file.Fd())
	}
	var stat unix.Stat_t
	if unix.Stat(path, &stat) != nil || stat.Mode&unix.S_IFMT != unix.S_IFREG || stat.Nlink == 0 { // A here-document has no name.
		return false
	}
	var disk unix.Statfs_t
	return unix.Statfs(path, &disk) != nil || !slices.Contains(networkFileSystems, uint32(disk.Type))
}

func hasKey(keys []archive.Key, key *age.X25519Identity) bool {
	return slices.ContainsFunc(keys, func(other archive.Key) bool {
		classic, ok := other.(*age.X25519Identity)
		return ok && classic.String() == key.String()
	})
}

// showKey hands this host's keys over. It generates one unless the backups are other hosts': the owner must get the key
// of the backups, and not a new one that opens nothing.
func showKey(ctx context.Context, a *cli.App, d setup.Dialogue, node, keyFile string) (cli.Result, error) {
	_, readErr := job.ReadKey(keyFile)
	if errors.Is(readErr, fs.ErrNotExist) {
		writers := backupWriters(ctx, a)
		noServer := isNoServer(ctx, a, node)
		if noServer { // It is listed if it has a backup folder, although it writes nothing there.
			writers = slices.DeleteFunc(writers, func(writer string) bool { return writer == node })
		}
		switch held := job.HeldKeys(keyFile); {
		case slices.Contains(writers, node):
		case len(held) > 0:
			return showKeysOfOthers(a, d, held)
		case len(writers) > 0:
			return cli.Result{}, fmt.Errorf("this host writes no backups, and has no key for those of %s: type `sudo relevo backup key` there; if they are encrypted, a candidate has the key too",
				strings.Join(writers, ", "))
		case noServer:
			return cli.Result{}, errors.New("this host is no server, so it writes no backups: type `sudo relevo backup key` on a server, which `relevo members` shows")
		}
		d.Say("This key is new: it opens only backups that this host writes from now on.")
	}
	key, err := job.MakeKey(keyFile)
	if err != nil {
		return cli.Result{}, err
	}
	result := cli.Result{Changed: readErr != nil, Details: keyDetails(key, job.HeldKeys(keyFile))}
	if !a.ForScript() {
		_, err = handOverKey(ctx, a, d, node, key, job.HeldKeys(keyFile))
	}
	return result, setup.Unfinished(err, "the key is not confirmed. "+storeAdvice)
}

// backupWriters returns the hosts that have a directory for backups, or have written one.
func backupWriters(ctx context.Context, a *cli.App) (nodes []string) {
	all, _ := a.Client().Backups(ctx) // Without an agent none is known.
	for _, w := range all.Writers {
		nodes = append(nodes, w.Node)
	}
	if all.Missing != nil {
		nodes = api.AddDistinct(nodes, all.Missing.Node)
	}
	return nodes
}

// isNoServer reports whether the agent lists a host as a member or a guest.
func isNoServer(ctx context.Context, a *cli.App, node string) bool {
	all, _ := a.Client().Members(ctx) // Without an agent it is not known.
	return slices.ContainsFunc(all.Members, func(m api.Member) bool { return m.Node == node && !m.Server })
}

func showKeysOfOthers(a *cli.App, d setup.Dialogue, held job.Keyring) (result cli.Result, err error) {
	result.Details = keyDetails(held[held.Public()[0]], held)
	if !a.ForScript() {
		_, err = fmt.Fprint(a.Stdout, held.Text())
		d.Say("This opens the backups of other hosts. Store it away from the cluster, and confirm that with `sudo relevo backup key` on the host that writes them.")
	}
	return result, err
}

// keyDetails is what a script gets: one key, and the text of a file with all.
func keyDetails(key *age.X25519Identity, held job.Keyring) map[string]string {
	return map[string]string{"key": key.String(), "all_keys": held.Text()}
}

// handOverKey prints this host's key, and then the others that it holds. At a terminal it asks for the owner's copy of
// the first, and reports whether it got that.
func handOverKey(ctx context.Context, a *cli.App, d setup.Dialogue, node string, key *age.X25519Identity, held job.Keyring) (stored bool, err error) {
	if _, err := fmt.Fprint(a.Stdout, job.KeyText(key), held.Text(key.Recipient().String())); err != nil {
		return false, err
	}
	if len(held) > 1 {
		d.Say("The first key is this host's. The others open the backups of other hosts, so keep them with it.")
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
	all, _ := a.Client().Backups(ctx) // The note reports an agent that does not answer.
	if slices.ContainsFunc(all.Writers, func(w api.BackupWriter) bool { return w.Node == node && w.StoredKey == key.Recipient().String() }) {
		d.Say("That is the key, and relevo knows that you have it. Nothing was changed.")
		return false, nil
	}
	if err := job.Note(ctx, a.Client(), a.Env("SUDO_USER"), api.BackupNote{StoredKey: key.Recipient().String()}); err != nil {
		return false, cli.AsRoot(err)
	}
	d.Say("That is the key. Backups on a disk that others can read are encrypted to it.\n" +
		"If earlier ones are not encrypted, they stay readable until they are pruned, or you delete them.")
	return true, nil
}
