package steps

// An upgrade of k3s replaces the binary, the image archive, and the directory into which the binary unpacks itself.
// They are kept while a rollback or a running pod needs them, and no longer.

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/health"
)

const (
	// replacedSuffix ends the name of a file that is kept for a rollback. k3s imports no archive with this ending.
	replacedSuffix = ".before-relevo"
	// replacedMark is a file in each unpacked release that an upgrade has replaced. No other release is deleted.
	replacedMark = ".replaced-by-relevo"
)

// archivePaths returns the paths that the image archive of a release may have.
func archivePaths(dataDir string) (paths []string) {
	for _, name := range release.ArchOf(health.Machine()).Images() {
		paths = append(paths, filepath.Join(k3s.ImagesDir(dataDir), name))
	}
	return paths
}

func isSetAside(path string) bool { return step.Exists(path + replacedSuffix) }

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// setArchivesAside makes room for the archive of another release, which may be compressed otherwise.
func setArchivesAside(dataDir string) error {
	paths := archivePaths(dataDir)
	if slices.ContainsFunc(paths, isSetAside) { // the step is repeated, and the archive may be the new one
		return nil
	}
	for _, path := range paths {
		if err := ignoreMissing(os.Rename(path, path+replacedSuffix)); err != nil {
			return err
		}
	}
	return nil
}

// restoreArchives reverses [setArchivesAside].
func restoreArchives(dataDir string) error {
	paths := archivePaths(dataDir)
	if !slices.ContainsFunc(paths, isSetAside) {
		return nil
	}
	var errs []error
	for _, path := range paths {
		errs = append(errs, ignoreMissing(os.Remove(path)))
		errs = append(errs, ignoreMissing(os.Rename(path+replacedSuffix, path)))
	}
	return errors.Join(errs...)
}

// markReplaced marks the release that was unpacked last.
func markReplaced(dataDir string) error {
	return ignoreMissing(os.WriteFile(filepath.Join(dataDir, "data", "current", replacedMark), nil, 0o644))
}

// removeReplaced deletes the archives that were set aside, and the marked releases that nothing uses. The shim of a pod
// outlives an upgrade and calls the runc of its own release, so that stays until the pod has ended.
func removeReplaced(dataDir string) error {
	var errs []error
	for _, path := range archivePaths(dataDir) {
		errs = append(errs, ignoreMissing(os.Remove(path+replacedSuffix)))
	}
	data := filepath.Join(dataDir, "data")
	// k3s would take a half-deleted directory for a whole one, so it gets another name first.
	trash := filepath.Join(data, ".deleted-by-relevo")
	errs = append(errs, os.RemoveAll(trash))
	entries, _ := os.ReadDir(data) // a host without k3s has none
	for _, entry := range entries {
		dir := filepath.Join(data, entry.Name())
		if !entry.IsDir() || !step.Exists(filepath.Join(dir, replacedMark)) {
			continue
		}
		if linksInto(entry.Name(), data+"/current", data+"/cni/*", "/opt/cni/bin", "/opt/cni/bin/*", "/proc/[0-9]*/exe") {
			continue
		}
		if linksInto(entry.Name(), data+"/previous") {
			errs = append(errs, os.Remove(data+"/previous"))
		}
		errs = append(errs, os.Rename(dir, trash))
		errs = append(errs, os.RemoveAll(trash))
	}
	return errors.Join(errs...)
}

// linksInto reports whether a symbolic link that matches a pattern leads to or through a directory with a name.
func linksInto(name string, patterns ...string) bool {
	for _, pattern := range patterns {
		links, _ := filepath.Glob(pattern) // the patterns are well-formed
		for _, link := range links {
			target, _ := os.Readlink(link) // not a link, or its process has ended
			if slices.Contains(strings.Split(target, "/"), name) {
				return true
			}
		}
	}
	return false
}
