package steps

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
)

// onlyEnclose moves the directory, and leaves out the update of the mounts that follows the step.
func (h *oldPathHost) onlyEnclose() {
	h.t.Helper()
	h.args.Claims = []Claim{pages}
	h.report = new(step.Report)
	ok(h.t, h.enclose(h.t.Context()))
}

// hasMovedCleanly checks that the data directory has the files, and that nothing else is left of the move.
func (h *oldPathHost) hasMovedCleanly() {
	h.t.Helper()
	h.saves("first")
	_, mounted := mountAt(h.claimDir(pages.Name))
	beside, _ := filepath.Glob(filepath.Dir(h.old) + "/*")
	aside, _ := filepath.Glob(h.dir + "/aside*")
	if mounted || !exists(h.claimDir(pages.Name)+"/text") || len(beside) != 1 || len(aside) != 0 {
		h.t.Errorf("the data is a mount: %v; the parent has %q; set aside are %q", mounted, beside, aside)
	}
}

func TestOldPathHasTheFilesWhileTheyMove(t *testing.T) {
	h := newOldPathHost(t)
	c := h.startContainer("ro")
	c.mirrors("first")
	defer func() { moveMount = unix.MoveMount }()
	moveMount = func(from int, fromPath string, to int, toPath string, flags int) error {
		if got := c.runJob(); !strings.HasSuffix(got, "first") { // It may fail at the stand-in, which is not ready.
			t.Errorf("the mirror has %q", got)
		}
		return unix.MoveMount(from, fromPath, to, toPath, flags)
	}
	h.onlyEnclose()
	c.mirrors("first")
	h.hasMovedCleanly()
	h.boot()
	h.hasMovedCleanly()
}

func TestDataOfEarlierClaimIsReported(t *testing.T) {
	h := newOldPathHost(t)
	earlier := h.claimDir(pages.Name)
	ok(t, errors.Join(os.MkdirAll(earlier, 0o700), os.WriteFile(earlier+"/text", []byte("earlier"), 0o644)))
	h.onlyEnclose()
	h.saves("first")
	if aside, _ := filepath.Glob(h.dir + "/aside-*/pages/text"); len(aside) != 1 || !ReportsAside(fmt.Sprint(h.report), h.args.Name) {
		t.Errorf("set aside are %q, and it reports %v", aside, h.report)
	}
}

func TestInterruptedMoveIsRepeated(t *testing.T) {
	for _, place := range []string{"beside the old path", "in the data directory"} {
		for _, end := range []string{"a kill", "a power cut"} {
			t.Run(end+" with the stand-in "+place, func(t *testing.T) {
				h := newOldPathHost(t)
				at := sparePath(h.old)
				if place == "in the data directory" {
					at = h.claimDir(pages.Name)
				}
				ok(t, errors.Join(os.MkdirAll(h.dataDir(), 0o700), h.prepareStandIn(h.where.Claims[0], at)))
				if end == "a power cut" {
					ok(t, unmount(at))
					h.boot()
				}
				if !h.isPlainDirectory() || !exists(h.old+"/text") {
					t.Error("a pod would not find its files")
				}
				h.protect()
				h.hasMovedCleanly()
			})
		}
	}
}

// A stand-in that stayed would be a second way to the files, which an owner who tidies up might delete.
func TestCancelledMoveLeavesNoMount(t *testing.T) {
	h := newOldPathHost(t)
	places := []string{sparePath(h.old), h.claimDir(pages.Name)}
	for _, at := range places {
		t.Cleanup(func() { ok(t, unmount(at)) })
		ok(t, errors.Join(os.MkdirAll(h.dataDir(), 0o700), h.prepareStandIn(h.where.Claims[0], at)))
	}
	h.where.Claims[0].Leaving = true
	h.run(HandBack, Args{Claims: []Claim{{Name: pages.Name, Path: pages.Path, Joining: true}}})
	if slices.ContainsFunc(places, exists) {
		t.Error("a stand-in is left")
	}
	h.saves("first")
}

func TestDirectoryMovesAlthoughNothingCanBeMounted(t *testing.T) {
	h := newOldPathHost(t)
	defer func() { moveMount = unix.MoveMount }()
	moveMount = func(int, string, int, string, int) error { return unix.ENOSYS }
	h.onlyEnclose()
	if !isSymlink(h.old) || !exists(h.old+"/text") {
		t.Error("a pod would not find its files")
	}
	moveMount = unix.MoveMount
	h.store()
	h.hasMovedCleanly()
}
