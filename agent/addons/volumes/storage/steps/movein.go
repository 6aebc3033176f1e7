package steps

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/durable"
)

// An `rsync --delete` that finds a link or a bare stand-in at an old path empties its mirror, however short that moment
// is. So the stand-in gets its mounts first, beside the claim's directory, and then changes places with it. Mounts go
// along with a directory that is renamed, but only a namespace that lacks them may rename it.

// errNotPrepared means that a stand-in could not be made ready, and that the claim's directory has not moved.
var errNotPrepared = errors.New("prepare the mount for the old path")

// moveIn moves the directory of a claim into the data directory. It leaves a mounted stand-in where it can, and
// otherwise a link.
func (t *task) moveIn(claim Claim) error {
	from := t.host.pathPrefix() + claim.Path
	if old, known := t.oldPathOf(claim); known && !t.host.OwnMounts && !offMountFirst {
		err := t.host.withStandIns(func() error { return t.exchangeWithStandIn(old) })
		if !errors.Is(err, errNotPrepared) {
			return err
		}
		t.report.Warn(err.Error())
	}
	return relocate(from, t.claimDir(claim.Name))
}

// removeLeftovers deletes the stand-in that an interrupted move of the directory from has left beside it, or at to.
func removeLeftovers(from, to string) error {
	if _, mounted := mountAt(to); isBareStandIn(to) || (mounted && inodeOf(to) == inodeOf(from)) {
		if err := removeStandIn(to); err != nil {
			return err
		}
	}
	return removeStandIn(sparePath(from))
}

// oldPathOf returns what the saved record says of a claim on its primary. Without that nothing would mount the stand-in
// after a boot.
func (t *task) oldPathOf(claim Claim) (old OldPath, known bool) {
	if t.host.Whereabouts == nil {
		return OldPath{}, false
	}
	where, _ := t.host.Whereabouts(t.args.Name) // An unknown record has no claims.
	i := slices.IndexFunc(where.Claims, func(o OldPath) bool { return o.Name == claim.Name && o.Path == claim.Path })
	if i < 0 || !where.IsPrimary || where.Claims[i].Leaving {
		return OldPath{}, false
	}
	return where.Claims[i], true
}

// exchangeWithStandIn moves the directory in one atomic step, as [relocate] does.
func (t *task) exchangeWithStandIn(old OldPath) error {
	from := t.host.pathPrefix() + old.Path
	to := t.claimDir(old.Name)
	spare := sparePath(from)
	prepare := func() error { return t.prepareStandIn(old, spare) }
	if err := removeLink(to); err != nil {
		return err
	}
	err := onDisposableThread(func() error {
		err := enterPrivateMounts()
		if err == nil {
			err = onDisposableThread(prepare) // Another thread is in the host's namespace.
		}
		if err == nil {
			err = renameDurably(spare, to)
		}
		if err != nil {
			return fmt.Errorf("%w: %w", errNotPrepared, err)
		}
		if err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_EXCHANGE); err != nil {
			return fmt.Errorf("move %s to %s: %w", from, to, err)
		}
		return nil
	})
	if err != nil {
		return errors.Join(err, removeLeftovers(from, to), t.host.setStandIn(old.Path, nil))
	}
	return errors.Join(durable.Sync(filepath.Dir(to)), durable.Sync(filepath.Dir(from)))
}

// enterPrivateMounts gives this thread a mount namespace that gets none of the host's later mounts.
func enterPrivateMounts() error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return os.NewSyscallError("unshare", err)
	}
	return os.NewSyscallError("mount", unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
}

// prepareStandIn makes the stand-in of an old path at spare, for the host and all onlookers, and stores what it needs
// once it is at that path.
func (t *task) prepareStandIn(old OldPath, spare string) error {
	dir := t.host.pathPrefix() + old.Path
	if err := errors.Join(removeBare(spare), makeStandIn(spare, t.args.Name)); err != nil {
		return err
	}
	if err := durable.Sync(spare); err != nil { // Without its note it would pass for the owner's directory.
		return err
	}
	if old.Remounted {
		if err := t.host.noteRemounted(old.Path, dir); err != nil {
			return err
		}
	}
	const writable = true // The pods still use the old path.
	if err := t.host.mountDir(spare, dir, writable); err != nil {
		return err
	}
	// A container that starts in the meantime gets the mount after the step.
	if err := errors.Join(t.host.spreadMount(spare), os.RemoveAll(t.host.spreadPath(dir)), t.host.noteIdentity(dir)); err != nil {
		return err
	}
	return t.host.setStandIn(old.Path, &standIn{Name: t.args.Name, Claim: old.Name, Origin: true})
}
