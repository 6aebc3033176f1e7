package steps

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
)

// A service that was split off its namespace can be restored from the namespace's earlier generations. They stay where
// they are, and are listed among its [Facts.Asides] under this prefix and their number.
const inheritedPrefix = "namespace-"

// IsInherited reports whether a key of [Facts.Asides] stands for a generation of the namespace.
func IsInherited(name string) bool { return inheritedNumber(name) > 0 }

func inheritedNumber(name string) int {
	text, found := strings.CutPrefix(name, inheritedPrefix)
	number, err := strconv.Atoi(text)
	if !found || err != nil {
		return 0
	}
	return number
}

// namespaceTask returns a task for the directory of the service's namespace.
func (t *task) namespaceTask() *task {
	name := api.NamespaceApp(api.AppNamespace(t.args.Name))
	return &task{host: t.host, args: Args{Name: name}, report: t.report, dir: filepath.Join(t.host.Root, name)}
}

// listInherited adds the namespace's generations from before args.SplitAt to asides.
func (t *task) listInherited(ctx context.Context, asides map[string]Copy) {
	if t.args.SplitAt.IsZero() {
		return
	}
	whole := t.namespaceTask()
	copies := whole.readHistory()
	copies.markAltered(ctx)
	earlier := slices.DeleteFunc(copies.usable, func(gen generation) bool { return gen.At.After(t.args.SplitAt) })
	selected := selectCopies(earlier, inheritedNumber(t.args.Aside))
	whole.offer(selected)
	for number, copied := range selected {
		asides[inheritedPrefix+strconv.Itoa(number)] = copied
	}
}

// prepareInherited returns a directory with the service's part of the generation that args.Aside names.
func (t *task) prepareInherited(ctx context.Context) (string, Copy, error) {
	whole := t.namespaceTask()
	defer whole.unlock()
	if _, err := whole.pinNewest(ctx); err != nil {
		return "", Copy{}, err
	}
	if _, err := whole.lock(dataLock); err != nil { // No generation may expire or become the data meanwhile.
		return "", Copy{}, err
	}
	copies := whole.readHistory()
	wanted, err := copies.find(inheritedNumber(t.args.Aside))
	if err != nil {
		return "", Copy{}, err
	}
	if err := errors.Join(t.ensureDir(), t.unstage()); err != nil {
		return "", Copy{}, err
	}
	err = t.withinRoom(ctx, func(ctx context.Context) error { return copies.restore(ctx, *wanted, t.stagedDir()) })
	if err != nil {
		return "", Copy{}, err
	}
	return t.stagedDir(), Copy{At: wanted.At, Size: wanted.Size}, t.keepOwnClaims(t.stagedDir())
}

// keepOwnClaims deletes the claims of other services from a duplicate of a namespace's data. It fails if none would be left.
func (t *task) keepOwnClaims(dir string) error {
	if !slices.ContainsFunc(t.args.Claims, func(c Claim) bool { return isDir(filepath.Join(dir, c.Name)) }) {
		return fmt.Errorf("that data has no claim of %s: choose another copy or backup", api.AppSubject(t.args.Name))
	}
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if !slices.ContainsFunc(t.args.Claims, func(c Claim) bool { return c.Name == entry.Name() }) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, entry.Name())))
		}
	}
	return errors.Join(err, durable.Sync(dir))
}
