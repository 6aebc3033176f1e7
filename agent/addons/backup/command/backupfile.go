package command

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/addons/backup/staging"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// AddKeyFlag adds the flag for the private key, and returns what opens a backup with it.
func AddKeyFlag(a *cli.App, cmd *cobra.Command) (open func(path string) (*job.File, *cli.Progress, error)) {
	keyFile := cmd.Flags().String("key", "", "`file` with the private key of an encrypted backup; - = the standard input (default: the generated keys that this host has)")
	return func(path string) (*job.File, *cli.Progress, error) {
		path, err := filepath.Abs(path)
		p := a.NewProgress()
		f := &job.File{Path: path, Progress: p}
		switch {
		case err != nil:
		case *keyFile != "":
			f.Keys, err = readKeys(cmd, "--key", *keyFile)
		default:
			for _, key := range job.HeldKeys(job.KeyFile) {
				f.Keys = append(f.Keys, key)
			}
		}
		return f, p, err
	}
}

// readKeys reads the private keys in the file that a flag names; - is the standard input.
func readKeys(cmd *cobra.Command, flag, path string) (keys []archive.Key, err error) {
	if strings.HasPrefix(strings.ToUpper(path), "AGE-SECRET-KEY-") {
		return nil, fmt.Errorf("other users of this host can read a command line: give %s the name of a file, or - for the standard input", flag)
	}
	in := cli.Input(cmd)
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return nil, cli.AsRoot(fmt.Errorf("read the key: %w", err))
		}
		defer file.Close()
		in = file
	}
	text, err := io.ReadAll(io.LimitReader(in, 64<<10))
	if err == nil {
		keys, err = archive.ParseKeys(text)
	}
	if err != nil {
		return nil, fmt.Errorf("read the key in %s: %w", path, err)
	}
	return keys, nil
}

// describeBackup returns one sentence about a backup.
func describeBackup(p *cli.Printer, m archive.Manifest) {
	p.Text("The backup is of the cluster %s (%s), from %s (%s ago), at revision %d.", m.Cluster, staging.Versions(m),
		m.At.Local().Format(time.DateTime), p.Since(m.At), m.Revision)
}

// checkedBackup is the answer of `relevo backup check`.
type checkedBackup struct {
	File      string           `json:"file"`
	Encrypted bool             `json:"encrypted"`
	Manifest  archive.Manifest `json:"manifest"`
	Checked   *api.Rehearsal   `json:"checked"`
	Why       string           `json:"why,omitempty"` // Checked is null
	// As in api.Backup.
	DataBytes   int64    `json:"data_bytes,omitempty"`
	WithData    []string `json:"applications_with_data,omitempty"`
	WithoutData []string `json:"applications_without_data,omitempty"`
	Lacks       string   `json:"lacks,omitempty"`
}

func newBackupCheckCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check FILE",
		Short: "Verify checksums and test a restore",
		Long: "Verify the checksums of a backup, and test a restore: a standby, or else the master, starts the\n" +
			"control plane from it in a sandbox. It must become ready and serve the objects.\n\n" +
			"Exit code 1 if the file is damaged, 3 if it is intact but the restore was not tested, or if an\napplication's data file beside it is damaged.",
		Args: cobra.ExactArgs(1),
	}
	open, out := AddKeyFlag(a, cmd), cli.FormatTable
	cmd.Flags().VarP(&out, "output", "o", "table, json or yaml")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, by := cmd.Context(), a.Env("SUDO_USER")
		file, progress, err := open(args[0])
		if err != nil {
			return err
		}
		defer progress.End()
		agent := a.Client()
		if agent.Err != nil {
			return agent.Err
		}
		// The agent's list has to learn of it, if it has the file. A host without an agent has no list.
		told, broken := api.Backup{File: file.Path}, false
		note := func(r *api.Rehearsal) {
			told.Checked = r
			_ = job.Note(ctx, agent, by, api.BackupNote{Checked: &told})
		}
		contents, err := file.Verify(ctx)
		if errors.Is(err, archive.ErrDamaged) {
			note(&api.Rehearsal{At: a.Now().UTC(), Error: err.Error()})
		}
		if err != nil {
			return cli.AsRoot(err)
		}
		told, broken = file.CheckData(ctx, contents.Manifest)
		result := checkedBackup{File: file.Path, Encrypted: file.Encrypted, Manifest: contents.Manifest, WithData: told.WithData, WithoutData: told.WithoutData, Lacks: told.Lacks}
		result.DataBytes = told.DataBytes
		found, err := file.Examine(ctx, agent, url.Values{api.ParamFor: {api.ForCheck}, api.ParamBy: {by}, api.ParamFile: {file.Path}})
		if err != nil {
			result.Why = err.Error()
		} else if result.Checked = &found.Rehearsal; found.Rehearsal.Why == "" {
			note(result.Checked)
		}
		if broken || !(api.Backup{Checked: result.Checked}).Started() {
			a.Code = cli.ExitDegraded
		}
		progress.End()
		return a.Print(out, result, func(p *cli.Printer) {
			describeBackup(p, result.Manifest)
			p.Text("Every sum is right.")
			if result.Checked != nil {
				showRehearsal(p, *result.Checked)
			} else {
				p.Line(cli.Span{Colour: cli.Yellow, Text: "The control plane was not started on it"}, cli.Span{Text: ": " + result.Why})
			}
			showAppData(p, told)
		})
	}
	return cmd
}

func newBackupOpenCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "open FILE",
		Short: "Start the API on a copy of a backup, to read single objects",
		Long: "Start the API on a copy of a backup, in a sandbox on this host, which must be the master\n" +
			"or a standby. It prints the kubectl line that reaches it, on loopback. No controller runs\n" +
			"against the cluster, and the file is not changed. Ctrl-C ends it, and leaves nothing.",
		Args: cobra.ExactArgs(1),
	}
	open := AddKeyFlag(a, cmd)
	path := cmd.Flags().String("config", config.DefaultPath, "configuration `file`")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		cfg, err := ownConfig(a, *path)
		if err != nil {
			return err
		}
		file, progress, err := open(args[0])
		if err != nil {
			return err
		}
		defer progress.End()
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGHUP) // the terminal is gone
		defer stop()
		return cli.AsRoot(file.Open(ctx, cfg, func(m archive.Manifest, kubeconfig string) {
			_ = job.Note(ctx, a.Client(), a.Env("SUDO_USER"), api.BackupNote{Opened: file.Path}) // without an agent there is no audit
			kubectl := "sudo kubectl --kubeconfig " + sanitize.Printable(kubeconfig)
			if m.Kind == string(config.KindK3s) {
				kubectl = "sudo k3s" + strings.TrimPrefix(kubectl, "sudo")
			}
			p := a.NewPrinter()
			describeBackup(p, m)
			fmt.Fprintf(a.Stdout, "%sIts API is open, on a copy that nothing else reads. In another terminal on this host:\n\n  %s get all,configmaps,secrets -A\n  %[2]s -n default get configmap NAME -o yaml\n\n"+
				"To bring an object back, take resourceVersion and uid out of it, and `kubectl apply` it. Ctrl-C ends this.\n", p.String(), kubectl)
		}))
	}
	return cmd
}
