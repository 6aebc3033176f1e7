// Package data has the steps of the root unit that touch the data of applications: it makes their folders, copies
// them to another board, and puts a copy in place.
//
// On each board an application has one folder, [Root]/NAME, which may be a link to another disk:
//
//	data/             what its pods mount; only the board that runs it has this
//	copies/N/data/    a generation; a higher N is newer. Files that did not change are hard links
//	copies/N/copy.json
//	copies/new/       one that is not whole yet; the next try goes on with it
//	restored/data/    that of a backup, until it is put in place
//	aside-TIME/       data of a board that was lost, for people
//
// Each step may be repeated, also after a power cut in its middle. Its arguments come from the master.
package data

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/util/durable"
)

// Root lies outside the folders of k3s and relevo, which their uninstallers delete.
const Root = "/var/lib/relevo-apps"

// The names of the steps.
const (
	Look     = "app-look"     // answers with [Facts]
	Make     = "app-make"     // makes the folder for the data
	Give     = "app-give"     // offers the data to one Take, and pauses the application for its last pass; answers with [Copy]
	Take     = "app-take"     // fetches it into copies/new
	Keep     = "app-keep"     // makes that a generation
	Back     = "app-back"     // fetches a generation over the data
	Activate = "app-activate" // makes the newest generation the data; answers with [Copy]
	Retire   = "app-retire"   // makes the data a generation, or puts it aside
	Purge    = "app-purge"    // deletes all
)

// Busy is the failure of a step while one of an earlier master still works on that application.
const Busy = "an earlier step still works on its data"

// Args holds the arguments of all steps.
type Args struct {
	Name string `json:"name"`
	Disk string `json:"disk,omitempty"` // the folder is below this one; "" = below Root

	Deep    bool        `json:"deep,omitempty"`    // Look: read the sum and size of the data
	Data    folder.Data `json:"data,omitzero"`     // Make
	Ticket  string      `json:"ticket,omitempty"`  // names one transfer, or one activation
	Pods    []string    `json:"pods,omitempty"`    // Give: the UIDs of those to pause
	Copied  bool        `json:"copied,omitempty"`  // Give: the newest generation, in the place of the data
	From    string      `json:"from,omitempty"`    // Take and Back: the board that gives
	Source  Facts       `json:"source,omitzero"`   // Take: what that has told
	Copy    *Copy       `json:"copy,omitempty"`    // Keep; Retire: nil = put it aside
	Number  int         `json:"number,omitempty"`  // Activate: the generation; 0 = the newest
	Unused  bool        `json:"unused,omitempty"`  // Purge: only if it has no file
	Version string      `json:"version,omitempty"` // Pack: of the application
}

// Facts tells how a board is for an application.
type Facts struct {
	NodeName string       `json:"node_name"`       // in Kubernetes
	Unfit    string       `json:"unfit,omitempty"` // why it cannot keep the data
	Memory   int64        `json:"memory"`          // available
	Room     int64        `json:"room"`            // on the disk, without the reserve
	HasData  bool         `json:"has_data,omitempty"`
	Sum      string       `json:"sum,omitempty"` // changes with any file of the data
	Size     int64        `json:"size,omitempty"`
	Now      time.Time    `json:"now"` // by the clock that dates its files
	Newest   *Copy        `json:"newest,omitempty"`
	Copies   map[int]Copy `json:"copies,omitempty"` // all generations, by number
}

// Copy describes a generation.
type Copy struct {
	At    time.Time     `json:"at"`  // by the cluster's clock
	Sum   string        `json:"sum"` // of the data that it was made from
	Size  int64         `json:"size"`
	Pause time.Duration `json:"pause,omitempty"`
}

// Dir returns the folder of an application as people find it.
func Dir(name, disk string) string {
	if disk != "" {
		return filepath.Join(disk, filepath.Base(Root), name)
	}
	return filepath.Join(Root, name)
}

// Path returns what its pods mount, which is the same on each board.
func Path(name string) string { return filepath.Join(Root, name, "data") }

// Kept returns the applications whose data, and not only a copy, lies below a root.
func Kept(root string) (names []string) {
	entries, _ := os.ReadDir(root) // most boards have none
	for _, e := range entries {
		if exists(filepath.Join(root, e.Name(), "data")) {
			names = append(names, e.Name())
		}
	}
	return names
}

// Board is this host.
type Board struct {
	Root, Run string                 // [Root] and [step.Dir]
	Node      func() (string, error) // its name in Kubernetes
	// Pipe is the command that connects its input and output to the ticket on a board. It gets both, and the pass.
	Pipe []string
}

// Steps returns the list.
func (b Board) Steps() map[string]step.Step {
	const quick, long = 30 * time.Minute, 6 * time.Hour
	// Copies are made each hour. They wait for no other step, and would flood the audit.
	routine := func(s step.Step) step.Step { s.Question = true; return s }
	return map[string]step.Step{
		Look:     routine(b.step(quick, false, (*task).look)),
		Give:     routine(b.step(long, false, (*task).give)),
		Take:     routine(b.step(long, true, plain((*task).take))),
		Keep:     routine(b.step(quick, true, plain((*task).keep))),
		Make:     b.step(quick, true, plain((*task).make)),
		Back:     b.step(long, true, plain((*task).back)),
		Activate: b.step(long, true, (*task).activate),
		Retire:   b.step(quick, true, plain((*task).retire)),
		Purge:    b.step(long, true, plain((*task).purge)),
		Pack:     routine(b.step(long, false, plain((*task).pack))),
		Unpack:   routine(b.step(long, true, plain((*task).unpack))),
		PutBack:  b.step(quick, true, (*task).putBack),
	}
}

// task is one step for one application.
type task struct {
	Board
	Args
	*step.Report
	dir string
}

func plain(do func(*task, context.Context) error) func(*task, context.Context) (any, error) {
	return func(t *task, ctx context.Context) (any, error) { return nil, do(t, ctx) }
}

func (b Board) step(limit time.Duration, alone bool, do func(*task, context.Context) (any, error)) step.Step {
	return step.Step{Limit: limit, Do: func(ctx context.Context, args json.RawMessage, r *step.Report) (any, error) {
		t := &task{Board: b, Report: r}
		err := json.Unmarshal(args, &t.Args)
		if err == nil {
			err = t.Args.check()
		}
		if err != nil {
			return nil, fmt.Errorf("the step is not understood: %w", err)
		}
		if t.dir = filepath.Join(b.Root, t.Name); alone {
			lock, err := os.OpenFile(filepath.Join(b.Run, "app-"+t.Name+".lock"), os.O_CREATE|os.O_RDWR, 0o600)
			if err != nil {
				return nil, err
			}
			defer lock.Close()
			// It does not wait: its turn could come after the step that has replaced it.
			if unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
				return nil, errors.New(Busy)
			}
		}
		return do(t, ctx)
	}}
}

// check refuses arguments that would mean something else in a path or a command.
func (a Args) check() error {
	word := func(s string) bool {
		return !strings.HasPrefix(s, "-") && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789.-") == ""
	}
	switch {
	case !folder.ValidName(a.Name):
		return fmt.Errorf("%.50q is no name of an application", a.Name)
	case a.Ticket != "" && !step.ValidID(a.Ticket) || !word(a.From) || slices.ContainsFunc(a.Pods, func(uid string) bool { return len(uid) < 32 || !word(uid) }):
		return errors.New("its ticket, board or pod is none")
	case a.Disk != "" && !ValidDisk(a.Disk):
		return fmt.Errorf("%.70q is no plain path of a folder", a.Disk)
	}
	return a.Data.Check()
}

// ValidDisk reports whether a path is whole, and means the same in rsync's configuration.
func ValidDisk(path string) bool {
	return filepath.IsAbs(path) && filepath.Clean(path) == path && len(path) < 200 && !strings.ContainsFunc(path, func(r rune) bool { return r < ' ' || r == '%' || r == '\\' })
}

func (t *task) data() string { return filepath.Join(t.dir, "data") }

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// disk returns an existing folder on the disk that has, or will have, the data.
func (t *task) disk() (string, error) {
	want := ""
	if t.Disk != "" {
		want = Dir(t.Name, t.Disk)
	}
	link, _ := os.Readlink(t.dir)
	switch {
	case link != "" && !exists(t.dir):
		return "", fmt.Errorf("its folder %s is not there: is the disk mounted?", link)
	case exists(t.dir) && want != "" && link != want:
		return "", fmt.Errorf("it has a folder of %s already, at %s and not on %s: if that has only copies, delete it, and the next copy is a whole one", t.Name, t.dir, t.Disk)
	case exists(t.dir):
		return t.dir, nil
	case t.Disk == "" && exists(t.Root):
		return t.Root, nil
	case t.Disk == "":
		return filepath.Dir(t.Root), nil
	}
	if info, err := os.Stat(t.Disk); err != nil || !info.IsDir() {
		return "", fmt.Errorf("it has no folder %s: is the disk mounted?", t.Disk)
	}
	return t.Disk, nil
}

// open makes the folder of the application. A link whose disk is away is never replaced, or the data would go to the card.
func (t *task) open() error {
	if _, err := t.disk(); err != nil || exists(t.dir) {
		return err
	}
	if err := os.MkdirAll(t.Root, 0o700); err != nil {
		return err
	}
	if t.Disk == "" {
		return os.Mkdir(t.dir, 0o700)
	}
	if err := os.MkdirAll(Dir(t.Name, t.Disk), 0o700); err != nil {
		return err
	}
	if err := os.Symlink(Dir(t.Name, t.Disk), t.dir); err != nil {
		return err
	}
	return durable.Sync(t.Root)
}

// make makes what is missing of the folders that the pods mount.
func (t *task) make(context.Context) error {
	if err := t.open(); err != nil {
		return err
	}
	if err := os.Mkdir(t.data(), 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	root, err := os.OpenRoot(t.data()) // the application may have put links there
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range append([]string{"."}, t.Data.Folders...) {
		if err := root.MkdirAll(name, 0o750); err != nil {
			return err
		}
		for ; ; name = filepath.Dir(name) {
			if err := root.Lchown(name, t.Data.UID, t.Data.GID); err != nil {
				return err
			}
			if name == "." {
				break
			}
		}
	}
	return flush(t.dir)
}

// flush waits until all that was written to the disk of a folder is on it.
func flush(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return os.NewSyscallError("flush "+dir, unix.Syncfs(int(f.Fd())))
}

// purge deletes the folder, and the link to it.
func (t *task) purge(ctx context.Context) error {
	if _, err := os.Lstat(t.dir); err != nil {
		return nil
	}
	dir, err := filepath.EvalSymlinks(t.dir)
	if err != nil {
		_, err = t.disk()
		return err
	}
	if t.Unused {
		if s, err := measure(ctx, dir); err != nil || s.files > 0 {
			return err
		}
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	if err == nil {
		err = os.Remove(t.dir)
		_ = os.Remove(dir) // the empty folder on another disk, which may be a mount point
	}
	return err
}
