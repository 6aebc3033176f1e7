package steps

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/storage/mirror"
	"relevo.dev/relevo/agent/util/durable"
)

const asidePrefix = "aside-"

// isAside reports whether a name is that of a directory with data that is not in use.
func isAside(name string) bool {
	return name == "data" || strings.HasPrefix(name, asidePrefix) && !strings.Contains(name, "/")
}

// putAside takes the data out of use, and keeps it until the application is purged. It returns its new name.
func (t *task) putAside() (string, error) {
	if !exists(t.data()) {
		return "", nil
	}
	aside := t.host.newAside(t.args.Name)
	t.report.Warn("has put its former data aside, in " + filepath.Join(Dir(t.args.Name, t.args.Disk), filepath.Base(aside)))
	return filepath.Base(aside), rename(t.data(), aside)
}

func (h Host) newAside(name string) string {
	dir := filepath.Join(h.Root, name, asidePrefix+time.Now().Format("2006-01-02-150405"))
	for exists(dir) { // The clock was set back.
		dir += "+"
	}
	return dir
}

// retire takes the data out of use. Only data that is proven to equal a copy becomes a generation, and so expires.
func (t *task) retire(ctx context.Context) (any, error) {
	if _, err := t.disk(); err != nil || !exists(t.data()) {
		return "", err
	}
	if t.args.Copy == nil || len(t.host.Users(t.args.Name)) > 0 || isSymlink(t.data()) || mountBelow(t.data()) != "" {
		return t.putAside()
	}
	s, err := mirror.Measure(ctx, t.data())
	if err != nil {
		return "", err
	}
	if sumOf(s) != t.args.Copy.Sum {
		return t.putAside()
	}
	return "", t.makeGeneration(ctx, s)
}

func (t *task) makeGeneration(ctx context.Context, s mirror.Summary) error {
	h := t.history()
	if err := h.rollBack(ctx); err != nil {
		return err
	}
	g := h.next()
	g.stored = stored{Copy: *t.args.Copy, Shape: s.Shape}
	if err := errors.Join(os.RemoveAll(g.dir), os.MkdirAll(g.dir, 0o700)); err != nil {
		return err
	}
	if err := g.save(); err != nil {
		return err
	}
	return rename(t.data(), g.data())
}

func (t *task) staged() string       { return filepath.Join(t.dir, "data.new") }
func (t *task) stagedStamps() string { return t.staged() + ".stamps" }

func (t *task) unstage() error {
	return errors.Join(os.RemoveAll(t.stagedStamps()), os.RemoveAll(t.staged()))
}

// stage makes data.new equal to a full generation, if there is room. A move does that while the application still
// runs, so that only the last changes are written while it is stopped.
func (t *task) stage(ctx context.Context, g generation) error {
	present, _ := mirror.Measure(ctx, t.staged()) // It may not exist.
	if !t.fits(g.Size - present.Size) {
		return t.unstage()
	}
	if err := os.MkdirAll(t.staged(), 0o700); err != nil {
		return err
	}
	target := mirror.Target{Dir: t.staged(), Stamps: readStamps(t.stagedStamps(), present.Shape)}
	if err := durable.Replace(t.stagedStamps(), nil, 0o600); err != nil { // It is no copy until the end.
		return err
	}
	here, there := net.Pipe()
	sent := make(chan error, 1)
	go func() {
		defer there.Close()
		_, err := mirror.Send(ctx, there, g.data(), t.host.Boot, nil)
		sent <- err
	}()
	got, err := mirror.Receive(ctx, here, target)
	here.Close()
	if err := errors.Join(err, <-sent); err != nil {
		return err
	}
	_, err = writeStamps(ctx, t.stagedStamps(), t.staged(), got.Stamps)
	return err
}

// isStaged reports whether data.new has the files of a generation. It reads none of them.
func (t *task) isStaged(ctx context.Context, g generation) bool {
	if readStamps(t.stagedStamps(), g.Shape) == nil || g.Altered {
		return false
	}
	present, err := mirror.Measure(ctx, t.staged())
	return err == nil && present.Shape == g.Shape
}

// activation is noted before the data is in place, so that a repeated step knows its own work from older data.
type activation struct {
	Ticket string `json:"ticket"`
	Copy   Copy   `json:"copy"`
}

// activate makes a copy the data. The present data is put aside only when the new is ready.
func (t *task) activate(ctx context.Context) (any, error) {
	var was activation
	note := filepath.Join(t.dir, "activated.json")
	if readJSON(note, &was) == nil && was.Ticket == t.args.Ticket && exists(t.data()) {
		return was.Copy, nil
	}
	if _, err := t.disk(); err != nil {
		return nil, err
	}
	prepare := t.prepareGeneration
	if t.args.Aside != "" {
		prepare = t.prepareAside
	}
	dir, c, err := prepare(ctx)
	if err != nil {
		return nil, errors.Join(err, t.unstage())
	}
	if dir == t.data() {
		return c, nil
	}
	if _, err := t.putAside(); err != nil {
		return nil, err
	}
	if err := writeJSON(note, activation{t.args.Ticket, c}); err != nil {
		return nil, err
	}
	if err := rename(dir, t.data()); err != nil {
		return nil, err
	}
	if usedUp := filepath.Dir(dir); usedUp != t.dir {
		return c, generation{dir: usedUp}.remove()
	}
	return c, t.unstage()
}

// prepareAside returns a directory with the files of one that was put aside. Without room it is that one itself.
func (t *task) prepareAside(ctx context.Context) (string, Copy, error) {
	dir := filepath.Join(t.dir, t.args.Aside)
	c, err := describeAside(ctx, dir)
	if err != nil || dir == t.data() || !t.fits(c.Size) {
		return dir, c, err
	}
	return t.staged(), c, mirror.Restore(ctx, t.staged(), dir)
}

// prepareGeneration returns a directory with the files of a generation, which shares none with the copies that stay.
func (t *task) prepareGeneration(ctx context.Context) (string, Copy, error) {
	h := t.history()
	if g := h.newest(); g != nil && t.args.Number == 0 && t.isStaged(ctx, *g) {
		g.At = t.confirmed(g.Copy)
		return t.staged(), g.Copy, nil
	}
	if err := h.rollBack(ctx); err != nil {
		return "", Copy{}, err
	}
	g, err := h.find(t.args.Number)
	if err != nil {
		return "", Copy{}, err
	}
	h.markAltered(ctx)
	if g.Altered {
		t.report.Warn("has started it from a copy whose files were changed outside relevo: check the data, and see " + api.AppCommand("restore", t.args.Name, "--dry-run") + " for other copies")
	}
	if g.full && exists(t.stagedStamps()) {
		if err := t.stage(ctx, *g); err != nil || exists(t.staged()) {
			return t.staged(), g.Copy, err
		}
	}
	if err := t.unstage(); err != nil {
		return "", Copy{}, err
	}
	switch {
	case t.fits(g.Size):
		return t.staged(), g.Copy, t.withinRoom(ctx, func(ctx context.Context) error { return h.restore(ctx, *g, t.staged()) })
	case g != h.newest() || !g.full:
		return "", Copy{}, fmt.Errorf("its disk has no room for the %d MB of that copy: free some", g.Size>>20+1)
	case !t.args.InPlace && len(h.usable) > 1:
		return "", Copy{}, &step.Error{Code: CodeNoRoom, Text: fmt.Sprintf("its disk has no room for the %d MB of %s beside the copies: free some, or add --in-place, which deletes the older copies there", g.Size>>20+1, t.args.Name)}
	}
	return g.data(), g.Copy, h.removeOldest(len(h.usable) - 1)
}

// markAltered marks the generations that are built from files which somebody has changed.
func (h *history) markAltered(ctx context.Context) {
	inherited := false
	for i := range slices.Backward(h.usable) {
		g := &h.usable[i]
		if g.full && g.Shape != 0 {
			_, _ = g.measure(ctx) // Restoring it reports what cannot be read.
		}
		g.Altered = g.Altered || inherited && !g.full
		inherited = g.Altered
	}
}
