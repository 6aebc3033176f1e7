package steps

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The steps for a volume whose lease has ended. The agent of its own host orders them.
const (
	Freeze = "app-freeze" // freezes some pods, and all others that use the data
	Thaw   = "app-thaw"   // takes that back, and returns those of the pods that have a process
)

// suspendedPath returns the file that lists the cgroups which are frozen for lack of a lease. The package's postrm
// thaws by it, too.
func (t *task) suspendedPath() string {
	return filepath.Join(t.host.Run, "app-"+t.args.Name+".suspended")
}

// freeze freezes the named pods and all others that use the data, after listing their cgroups for thaw.
func (t *task) freeze(context.Context) error {
	// A pod without a freezer is no failure: the volume's lease has ended, so the firewall silences the pod anyway.
	all, _, _ := freezersOf(slices.Concat(t.args.Pods, t.host.PodsUsingData(t.args.Name)))
	if err := writeThawFile(t.suspendedPath(), all); err != nil {
		return err
	}
	var err error
	for _, f := range all {
		err = errors.Join(err, f.set(f.frozen))
	}
	return err
}

// thaw thaws what freeze has frozen, and returns those of args.Pods that still have a process.
func (t *task) thaw(context.Context) (any, error) {
	note, _ := os.ReadFile(t.suspendedPath()) // There is none if nothing was frozen.
	for line := range strings.Lines(string(note)) {
		// Each line has the value that thaws a cgroup, and the control file to write it to.
		value, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		if err := (freezer{file: file}).set(value); err != nil {
			return nil, err
		}
	}
	running := slices.DeleteFunc(t.args.Pods, func(uid string) bool {
		return !slices.ContainsFunc(processesOf([]string{uid}), isRunning)
	})
	return running, os.RemoveAll(t.suspendedPath())
}
