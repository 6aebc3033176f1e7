package steps

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/util/durable"
)

// Recall gives each claim a duplicate of the directory at its Path, and sets its present one aside.
const Recall = "volume-recall"

const (
	// recallDir has the duplicates until they are in place.
	recallDir = "earlier.new"
	// recallFile has the [recalled] of the last request whose duplicates were complete.
	recallFile = "earlier.json"
)

type recalled struct {
	Ticket string `json:"ticket"`
	Aside  string `json:"aside"`
}

// recall leaves the earlier directories as they are, since their Released volumes still lead there, and a restore of
// the cluster may bind those again. No claim changes before all duplicates are complete.
func (t *task) recall(ctx context.Context) error {
	if _, err := t.checkDisk(); err != nil {
		return err
	}
	staged := filepath.Join(t.dir, recallDir)
	var marker recalled
	if readJSON(filepath.Join(t.dir, recallFile), &marker) != nil || marker.Ticket != t.args.Ticket {
		if err := t.withinRoom(ctx, func(ctx context.Context) error { return t.duplicateEarlier(ctx, staged) }); err != nil {
			return errors.Join(err, os.RemoveAll(staged))
		}
		marker = recalled{Ticket: t.args.Ticket, Aside: filepath.Base(t.host.newAsidePath(t.args.Name))}
		if err := writeJSON(filepath.Join(t.dir, recallFile), marker); err != nil {
			return err
		}
	}
	for _, claim := range t.args.Claims {
		duplicate := filepath.Join(staged, claim.Name)
		if !isDir(duplicate) { // An earlier attempt has put it in place.
			continue
		}
		if err := t.putClaimAside(claim.Name, filepath.Base(marker.Aside)); err != nil {
			return err
		}
		if err := renameDurably(duplicate, t.claimDir(claim.Name)); err != nil {
			return err
		}
	}
	return os.RemoveAll(staged)
}

// duplicateEarlier fills staged with a duplicate of the directory of each claim.
func (t *task) duplicateEarlier(ctx context.Context, staged string) error {
	if err := errors.Join(os.RemoveAll(staged), os.Mkdir(staged, 0o700)); err != nil {
		return err
	}
	for _, claim := range t.args.Claims {
		from := t.host.pathPrefix() + claim.Path
		// Through a link, it could be the very data that is to be replaced.
		if !isDir(from) || IsSystemPath(claim.Path) || Overlap(from, t.dir) {
			return fmt.Errorf("the earlier data of the claim %s is not at %s any more", claim.Name, claim.Path)
		}
		if err := mirror.Restore(ctx, filepath.Join(staged, claim.Name), from); err != nil {
			return fmt.Errorf("duplicate %s: %w", claim.Path, err)
		}
	}
	return nil
}

// putClaimAside takes the directory of a claim out of the data, into the directory of the workload that is named aside.
func (t *task) putClaimAside(claim, aside string) error {
	dir := t.claimDir(claim)
	if isSymlink(dir) { // The deleted claim has left it, and the new one has its directory elsewhere.
		return os.Remove(dir)
	}
	if !exists(dir) {
		return nil
	}
	if err := errors.Join(os.MkdirAll(filepath.Join(t.dir, aside), 0o700), durable.Sync(t.dir)); err != nil {
		return err
	}
	t.reportAside("what the new claims had", aside)
	return renameDurably(dir, filepath.Join(t.dir, aside, claim))
}

// lastUntil returns the index of the last generation that was made until a time, or -1.
func lastUntil(all []generation, until time.Time) int {
	for i, gen := range slices.Backward(all) {
		if !until.IsZero() && !gen.At.After(until) {
			return i
		}
	}
	return -1
}
