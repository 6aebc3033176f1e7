package steps

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	backupdir "relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
)

// The owner's backup goes on reading a claim's old path, where it would save a link in place of the files. So
// enclose leaves a stand-in: a mount of the data, of the newest copy, or of something that nobody can read.
// This file decides which, from the record that the host has saved. standin.go has the mounts, and onlookers.go repeats
// them in containers.

// OldPath is where a protected claim's directory was.
type OldPath struct {
	Claim
	Leaving bool
	// Provisioned means that nobody but pods writes there, and that a provisioner deletes what it takes for its own.
	Provisioned bool
	// Remounted means that a pod from before the protection mounts this path anew whenever a container restarts.
	Remounted bool
}

// Whereabouts is what a host's saved record says of its claims.
type Whereabouts struct {
	Claims    []OldPath
	IsPrimary bool
	Copy      *Copy    // the newest copy, if this host has it
	Left      []string // the old paths of claims that were handed back on another host
}

// standIn describes the mount point at an old path.
type standIn struct {
	Name   string `json:"name"`
	Claim  string `json:"claim"`
	Origin bool   `json:"origin,omitempty"` // the claim was on this host before its protection
	// Withdrawn means that relevo was removed, and has moved the directory back to this path if it could.
	Withdrawn bool `json:"withdrawn,omitempty"`
}

// standIns has those of a host by their paths. A mount hides what is below it, so only this tells them from the owner's.
type standIns map[string]standIn

func (h Host) standInsPath() string { return filepath.Join(h.Root, stateDir, "old-paths") }

// readStandIns returns none for a file that is missing or damaged.
func (h Host) readStandIns() standIns {
	const maxBytes = 8 << 20
	var all standIns
	if text, err := durable.ReadBounded(h.standInsPath(), maxBytes); err != nil || json.Unmarshal(text, &all) != nil || all == nil {
		return standIns{}
	}
	return all
}

// setStandIn stores a stand-in, or with nil that a path has none. It writes only a change.
func (h Host) setStandIn(path string, next *standIn) error {
	all := h.readStandIns()
	old, known := all[path]
	switch {
	case next == nil && !known, next != nil && known && *next == old:
		return nil
	case next == nil:
		delete(all, path)
	default:
		all[path] = *next
	}
	if err := os.MkdirAll(filepath.Dir(h.standInsPath()), 0o700); err != nil {
		return err
	}
	return writeJSON(h.standInsPath(), all)
}

// withStandIns runs a change of stand-ins alone on this host. An old path can pass from one record to another.
func (h Host) withStandIns(change func() error) error {
	if err := os.MkdirAll(h.Run, 0o700); err != nil { // At boot no step has run yet.
		return err
	}
	lock, err := os.OpenFile(filepath.Join(h.Run, "old-paths.lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return err
	}
	return change()
}

func (h Host) taskFor(name string) *task {
	return &task{host: h, args: Args{Name: name}, dir: filepath.Join(h.Root, name)}
}

// names returns the workloads that have a directory or a stand-in on this host.
func (h Host) names() (names []string) {
	entries, _ := os.ReadDir(h.Root) // Most hosts have none.
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	for _, s := range h.readStandIns() {
		names = api.AddDistinct(names, s.Name)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !ValidName(name) })
}

// RestoreMounts does for all workloads what follows a step. It is for a boot, and for the installation of the package.
func (h Host) RestoreMounts(ctx context.Context) error {
	err := h.awaitDisk(ctx, h.Root)
	for _, name := range h.names() {
		t := h.taskFor(name)
		if target, notLink := os.Readlink(t.dir); notLink == nil {
			err = errors.Join(err, h.awaitDisk(ctx, target))
		}
		err = errors.Join(err, t.updateMounts(ctx))
	}
	return err
}

// afterStep updates the mounts that a step may have outdated. A failure is only a warning, and the next step tries again.
func (t *task) afterStep(ctx context.Context, flags traits) {
	if t.host.Whereabouts == nil || flags&remounts == 0 {
		return
	}
	update := t.host.taskFor(t.args.Name).updateMounts
	switch onlyLooks := flags&light != 0 && t.args.State == nil; {
	case t.host.OwnMounts && onlyLooks:
		return
	case t.host.OwnMounts:
		update = restoreMountsOutside
	case flags&hostWide != 0:
		update = t.host.RestoreMounts
	}
	done := make(chan error, 1)
	go func() { done <- update(ctx) }()
	var late <-chan time.Time
	if flags&light != 0 { // A disk that hangs must not keep a voter from answering that it has saved a record.
		late = time.After(3 * time.Second)
	}
	select {
	case err := <-done:
		if err != nil {
			t.report.Warn(err.Error())
		}
	case <-late:
	}
}

// updateMounts brings the stand-ins of a workload in line with its saved record, and keeps its disk through a shutdown.
func (t *task) updateMounts(ctx context.Context) error {
	err := t.keepDisk(ctx)
	if !isNamespace(t.args.Name) {
		return err
	}
	_, noDir := os.Lstat(t.dir)
	isOwn := func(s standIn) bool { return s.Name == t.args.Name }
	if noDir != nil && !slices.ContainsFunc(slices.Collect(maps.Values(t.host.readStandIns())), isOwn) { // It only votes.
		return err
	}
	return errors.Join(err, t.host.withStandIns(t.updateStandIns))
}

func (t *task) updateStandIns() (failures error) {
	where, known := t.host.Whereabouts(t.args.Name)
	if !known {
		return nil
	}
	note := func(path string, err error) {
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("a backup of %s may lack the data of %s: %w", path, api.AppSubject(t.args.Name), err))
		}
	}
	all := t.host.readStandIns()
	for _, claim := range where.Claims {
		note(claim.Path, t.showClaim(claim, where, all[claim.Path]))
		delete(all, claim.Path)
	}
	for path, s := range all {
		switch at := t.host.pathPrefix() + path; {
		case s.Name != t.args.Name || lacksDisk(at):
		case s.Origin && slices.Contains(where.Left, path) && isStandIn(at): // The backup here gets no more copies.
			note(path, errors.Join(t.host.mountUnreadable(at), t.host.spreadMount(at)))
		default:
			note(path, errors.Join(removeStandIn(at), t.host.setStandIn(path, nil)))
		}
	}
	return failures
}

// lacksDisk reports whether an old path lies on a disk that is not mounted. Any path below /mnt looks like that if it is on
// the system's disk, but not with relevo's link or stand-in there.
func lacksDisk(path string) bool {
	return !isSymlink(path) && !isStandIn(path) && backupdir.Unmounted(filepath.Dir(path)) != ""
}

// showClaim gives a claim its stand-in, if this host has or had its data. was is the one that is known at that path.
func (t *task) showClaim(claim OldPath, where Whereabouts, was standIn) error {
	at := t.host.pathPrefix() + claim.Path
	data := t.claimDir(claim.Name)
	next := standIn{Name: t.args.Name, Claim: claim.Name, Origin: was.Origin}
	if target, _ := os.Readlink(data); was.Withdrawn && target == at && isDir(at) { // relevo is installed again.
		if err := relocate(at, data); err != nil {
			return err
		}
	}
	_, statErr := os.Lstat(at)
	hasData := where.IsPrimary && isDir(data)
	switch {
	case was.Name != "" && isStandIn(at):
	case claim.Leaving || lacksDisk(at):
		return nil
	case t.isOwnLink(at, claim.Name):
		next.Origin = was.Origin || !was.Withdrawn
		if hasData && claim.Remounted {
			if err := t.host.noteRemounted(claim.Path, data); err != nil {
				return err
			}
		}
	case errors.Is(statErr, fs.ErrNotExist) && (was.Withdrawn || (hasData && (was.Origin || claim.Provisioned))):
		// The claim's directory may be open to all, and only its parent kept others out.
		if err := os.MkdirAll(filepath.Dir(at), 0o700); err != nil {
			return err
		}
	default: // The path is the owner's, or nothing is expected there.
		return t.host.setStandIn(claim.Path, nil)
	}
	if err := t.host.setStandIn(claim.Path, &next); err != nil {
		return err
	}
	if err := placeStandIn(at, t.args.Name); err != nil {
		return err
	}
	return errors.Join(t.mountClaim(at, claim, where, hasData), t.host.spreadMount(at))
}

// mountClaim mounts the best that this host has of a claim at its stand-in.
func (t *task) mountClaim(at string, claim OldPath, where Whereabouts, hasData bool) error {
	if data := t.claimDir(claim.Name); hasData {
		writable := claim.Joining || !claim.Provisioned || t.host.isRemounted(claim.Path, data)
		return t.host.mountDir(at, data, writable)
	}
	const writable = false
	// A transfer may rename the copy between the search and the mount.
	for range 2 {
		if dir := t.newestCopyOf(claim.Name, where.Copy); dir != "" && t.host.mountDir(at, dir, writable) == nil {
			return nil
		}
	}
	return t.host.mountUnreadable(at)
}

// isOwnLink reports whether a path is the link that enclose has left for a claim, also under the record from which this
// one was split.
func (t *task) isOwnLink(path, claim string) bool {
	target, _ := os.Readlink(path) // "" has no such end.
	dir, found := strings.CutSuffix(target, "/data/"+claim)
	return found && api.AppNamespace(filepath.Base(dir)) == api.AppNamespace(t.args.Name)
}

// newestCopyOf returns the directory with a claim's files in the record's newest copy, or "" if there is none to show.
func (t *task) newestCopyOf(claim string, newest *Copy) string {
	// A restore of the cluster may bring back the claim's old volume, whose pod must not start on a copy.
	if marker, err := os.Stat(t.host.copiesHeldPath()); newest == nil || (err == nil && time.Since(marker.ModTime()) < holdLimit) {
		return ""
	}
	dir := t.dataDir() // The workload has just moved away, and its data is about to become that copy.
	copies := t.readHistory()
	if gen := copies.newest(); gen != nil && gen.Epoch >= newest.Epoch {
		dir = gen.dataDir()
		if !gen.hasFiles && copies.unfinished != nil {
			dir = copies.unfinished.dataDir()
		}
	}
	if dir = filepath.Join(dir, claim); !isDir(dir) {
		return ""
	}
	return dir
}

// copiesHeldPath returns the file whose time tells when a restore of the cluster has begun.
func (h Host) copiesHeldPath() string { return filepath.Join(h.Run, "old-paths.held") }

// hasStandIn reports whether the old path of a claim has the workload's stand-in.
func (t *task) hasStandIn(claim Claim) bool {
	return t.host.readStandIns()[claim.Path].Name == t.args.Name && isStandIn(t.host.pathPrefix()+claim.Path)
}

// vacate frees the old path of a claim for its directory. Where that came from, the link of enclose takes its place.
func (t *task) vacate(ctx context.Context, claim Claim) error {
	if !t.hasStandIn(claim) {
		return nil
	}
	at := t.host.pathPrefix() + claim.Path
	if _, mounted := mountAt(at); mounted && t.host.OwnMounts {
		if err := unmountOutside(ctx, at); err != nil {
			return err
		}
	}
	if t.host.readStandIns()[claim.Path].Origin {
		return replaceStandIn(at, t.claimDir(claim.Name))
	}
	return removeStandIn(at)
}

// WithdrawMounts leaves the old paths so that they need no relevo: each directory of the data goes back to its path, and
// leaves a link for its PersistentVolume. It returns the paths at which a backup has got a claim, and no longer does.
func (h Host) WithdrawMounts() (lacking []string, err error) {
	err = h.withStandIns(func() (failures error) {
		for path, s := range h.readStandIns() {
			if !isStandIn(h.pathPrefix() + path) {
				continue
			}
			returned, err := h.taskFor(s.Name).withdraw(Claim{Name: s.Claim, Path: path}, s)
			failures = errors.Join(failures, err)
			if !returned {
				lacking = append(lacking, path)
			}
		}
		return failures
	})
	slices.Sort(lacking)
	return lacking, errors.Join(err, os.RemoveAll(h.keptDisksDir()))
}

// withdraw ends one stand-in, and reports whether its path has the data afterwards.
func (t *task) withdraw(claim Claim, s standIn) (returned bool, err error) {
	at := t.host.pathPrefix() + claim.Path
	data := t.claimDir(claim.Name)
	s.Withdrawn = true
	if err := t.host.setStandIn(claim.Path, &s); err != nil {
		return false, err
	}
	where, _ := t.host.Whereabouts(s.Name)
	if !where.IsPrimary || !isDir(data) || !t.canReturn(claim) {
		return false, removeStandIn(at)
	}
	if err := replaceStandIn(at, data); err != nil {
		return false, err
	}
	err = relocate(data, at)
	return err == nil, err
}
