package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// Files on the boot partition of a card. bootFile also finds them under the names that Windows,
// browsers and phones make of these.
const (
	bootJoin   = "relevo-join.txt" // written by a person: see readJoinFile
	bootConfig = "relevo.yaml"     // written by a person
	bootLog    = "relevo-join.log" // written by firstboot
)

// bootDirs lists the mount points of the boot partition: of Raspberry Pi OS 12 and newer, and of
// older systems.
var bootDirs = []string{"/boot/firmware", "/boot"}

// maxBootFile limits the size of a file on the boot partition.
const maxBootFile = 64 << 10

// retryJoin sets the pause between two attempts to join while no member answers.
const retryJoin = 15 * time.Second

// FirstBoot configures a new host from the files on its boot partition.
type FirstBoot struct {
	dirs  []string
	paths Paths
	out   io.Writer // the journal
	now   func() time.Time

	ready  func()                   // tells systemd that the first attempt is over: the boot goes on
	joined func(secret string) bool // reports whether this host has joined that cluster already
	join   func(ctx context.Context, out io.Writer, j joinFile) error
	start  func(ctx context.Context) error // starts the agent

	logged map[string]bool // lines that were logged, after their directory
}

// NewFirstBoot returns the one of this host, whose configuration is at path.
func NewFirstBoot(path string, journal io.Writer) *FirstBoot {
	paths := Paths{Config: path}
	return &FirstBoot{dirs: bootDirs, paths: paths, out: journal, now: time.Now, ready: systemd.NewNotifier().Ready,
		joined: func(secret string) bool { return joinedBefore(paths, secret) },
		join: func(ctx context.Context, out io.Writer, file joinFile) error {
			j := NewJoin()
			j.Out, j.NoStart, j.atBoot = out, true, true
			if err := j.take(file.flags); err != nil {
				return err
			}
			_, err := j.Run(ctx, paths, []string{"-"}, strings.NewReader(file.secret))
			return err
		},
		start: func(ctx context.Context) error {
			return systemctl(ctx, "start", "--no-block", "relevo.service") // it waits for the unit that runs this
		},
	}
}

// Run processes the files, logs the result, and returns false if they have a mistake. It waits for the members,
// which may be switched on later than this host. Mistakes that a person has to correct are tried
// once per boot.
func (f *FirstBoot) Run(ctx context.Context) bool {
	f.logged = map[string]bool{}
	waiting := map[string]bool{}
	for _, dir := range f.dirs {
		f.logStrangers(dir)
	}
	for {
		ok, retry := true, false
		for _, dir := range f.dirs {
			err := f.process(ctx, dir)
			switch {
			case ctx.Err() != nil:
				return true // the host shuts down, or the unit is stopped
			case errors.Is(err, peer.ErrNobody), errors.Is(err, peer.ErrImpostor):
				retry = true // after an impostor, too: another host may have a member's address for a while
				if !waiting[dir] {
					f.log(dir, "%v; this host tries again until a member accepts it", err)
				}
				waiting[dir] = true
			case err != nil:
				ok = false
				f.log(dir, "%v", err)
			}
		}
		if retry || ok {
			f.ready()
		}
		if !retry {
			return ok
		}
		if !wait.For(ctx, retryJoin) {
			return true
		}
	}
}

// process handles the files of one directory. The power may fail after any step: the next boot finds
// what was done, and continues.
func (f *FirstBoot) process(ctx context.Context, dir string) error {
	if err := f.installConfig(dir); err != nil {
		return err
	}
	name, err := bootFile(dir, bootJoin)
	if err != nil {
		return fmt.Errorf("not joined: %w", err)
	}
	if name == "" {
		return nil
	}
	path := filepath.Join(dir, name)
	text, err := readBootFile(path)
	if err != nil {
		return fmt.Errorf("not joined: %w", err)
	}
	if !erased(text) {
		j, err := readJoinFile(text)
		if err != nil {
			return fmt.Errorf("not joined: %s: %w", name, err)
		}
		if !f.joined(j.secret) {
			var printed bytes.Buffer
			if err := f.join(ctx, &printed, j); err != nil {
				return withoutSecret{fmt.Errorf("not joined: %w", err), j.secret}
			}
			fmt.Fprint(f.out, printed.String())
		}
	}
	// The agent starts even if the card has become read-only or was taken out.
	if err := errors.Join(erase(path), f.start(ctx)); err != nil {
		return fmt.Errorf("joined, but with an error: %w; if %s still exists, delete it by hand: it is a secret", err, path)
	}
	f.log(dir, "joined; %s was overwritten and deleted", name)
	return nil
}

// joinedBefore reports whether this host is already a member of the cluster that a token or an
// invitation is for. An earlier boot was interrupted then, before the secret was deleted.
func joinedBefore(at Paths, secret string) bool {
	p, err := at.resolve()
	if err != nil {
		return false
	}
	id := p.identity()
	if id == nil {
		return false
	}
	if t, err := peer.ParseToken(secret); err == nil {
		return strings.HasPrefix(id.IssuingCA(), t.ClusterPrefix())
	}
	m, err := peer.ReadInvitation([]byte(secret))
	return err == nil && m.ClusterID == id.ClusterID() && m.Node == id.Node()
}

// withoutSecret hides a secret in the text of an error.
type withoutSecret struct {
	error
	secret string
}

func (e withoutSecret) Error() string {
	text := e.error.Error()
	for _, s := range append(strings.Fields(e.secret), e.secret) {
		if len(s) > 7 {
			text = strings.ReplaceAll(text, s, "…")
		}
	}
	return text
}

func (e withoutSecret) Unwrap() error { return e.error }

// log writes a line to the journal, and to the log on the boot partition, for a person who takes
// the card out again. A line that repeats is written once.
func (f *FirstBoot) log(dir, format string, args ...any) {
	line := sanitize.Printable(strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", " "))
	if f.logged[dir+line] {
		return
	}
	f.logged[dir+line] = true
	fmt.Fprintln(f.out, line)
	path := filepath.Join(dir, bootLog)
	if st, err := os.Stat(path); err == nil && st.Size() > maxBootFile {
		os.Remove(path)
	}
	w, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return // the journal has it
	}
	fmt.Fprintf(w, "%s %s\r\n", f.now().UTC().Format(time.RFC3339), line) // \r\n for Notepad
	w.Sync()
	w.Close()
	durable.SyncDir(filepath.Dir(path))
}

// logStrangers names the files that nothing reads. They stay, so each is written once and not at
// every boot.
func (f *FirstBoot) logStrangers(dir string) {
	told, _ := os.ReadFile(filepath.Join(dir, bootLog))
	for _, name := range strangers(dir) {
		line := name + " is not used"
		if !bytes.Contains(told, []byte(sanitize.Printable(line))) {
			f.log(dir, "%s: the token belongs into %s, and the configuration into %s", line, bootJoin, bootConfig)
		}
	}
}

// installConfig moves a valid configuration from the boot partition to its place, if there is
// none yet.
func (f *FirstBoot) installConfig(dir string) error {
	name, err := bootFile(dir, bootConfig)
	if name == "" || err != nil {
		return err
	}
	path := filepath.Join(dir, name)
	text, err := readBootFile(path)
	if err != nil {
		return err
	}
	text = plaintext.Decode(text)
	files, err := config.WithDropIns(config.File{Path: path, Text: text}, f.paths.Config)
	if err == nil {
		_, err = files.Parse()
	}
	if err != nil {
		return fmt.Errorf("the configuration is not valid: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(f.paths.Config), 0o750); err != nil {
		return err
	}
	err = durable.New(f.paths.Config, text, 0o640)
	if errors.Is(err, fs.ErrExist) {
		// If both are the same, the power failed before the file was removed here.
		if current, rerr := os.ReadFile(f.paths.Config); rerr != nil || !bytes.Equal(current, text) {
			return fmt.Errorf("%s is not used, since %s exists already: delete one of them", path, f.paths.Config)
		}
	} else if err != nil {
		return err
	}
	if err := os.Remove(path); err != nil {
		f.log(dir, "%s was copied to %s, but cannot be deleted here: %v", name, f.paths.Config, err)
		return nil
	}
	f.log(dir, "%s was moved to %s", name, f.paths.Config)
	return nil
}

func readBootFile(path string) ([]byte, error) {
	fi, err := os.Lstat(path)
	if err != nil {
		return nil, err
	}
	if !fi.Mode().IsRegular() || fi.Size() > maxBootFile {
		return nil, fmt.Errorf("%s is not a regular file of at most %d KiB", path, maxBootFile>>10)
	}
	return os.ReadFile(path)
}

// erased reports whether erase was interrupted after it had overwritten the text.
func erased(text []byte) bool { return len(text) > 0 && len(bytes.Trim(text, "#")) == 0 }

// erase overwrites a file and deletes it. An SD card may still keep the old blocks, which is one
// reason why tokens expire.
func erase(path string) error {
	w, err := os.OpenFile(path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the file, or the card, was taken away
	}
	if err != nil {
		return err
	}
	st, err := w.Stat()
	if err == nil {
		_, err = w.Write(bytes.Repeat([]byte{'#'}, int(st.Size())))
	}
	if err == nil {
		err = w.Sync()
	}
	if err = errors.Join(err, w.Close()); err != nil {
		return err
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(path))
}
