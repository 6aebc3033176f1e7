package steps

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/health/storage"
)

// The steps for a protected namespace, whose data has a directory for each claim.
const (
	Locate   = "volume-locate"    // returns a [Location] for each claim
	Enclose  = "volume-enclose"   // moves their directories into the data
	HandBack = "volume-hand-back" // moves one out of it, and returns its path
)

const (
	// returnedDir is beside [Root]. It takes a directory that cannot go back to its original path.
	returnedDir = "relevo-volumes"
	// measureLimit leaves time to answer the question of an operator.
	measureLimit = 1500 * time.Millisecond
)

// Claim is the directory of a PersistentVolumeClaim.
type Claim struct {
	Name    string `json:"name"`
	Path    string `json:"path"`              // before it was protected
	Joining bool   `json:"joining,omitempty"` // it may still be there
}

// invalid reports whether the claim's name is not one of Kubernetes, or its path is not absolute.
func (c Claim) invalid() bool {
	return len(validation.IsDNS1123Subdomain(c.Name)) > 0 || !filepath.IsAbs(c.Path)
}

// Location describes the directory of a claim.
type Location struct {
	Path             string `json:"path,omitempty"`     // without symbolic links; "" = it does not exist
	Identity         string `json:"identity,omitempty"` // see [identityOf]
	Disk             string `json:"disk,omitempty"`     // the [Args.Disk] that puts the data on the same file system
	Size             int64  `json:"size"`
	AtLeast          bool   `json:"at_least,omitempty"` // Size is incomplete
	WhyUnprotectable string `json:"unfit,omitempty"`    // why it cannot be protected
	// ReturnsTo is the directory that would take a protected claim, if that could not go back to [Claim.Path].
	ReturnsTo string `json:"returns_to,omitempty"`
}

// Contains reports whether the directory of inner is that of l, or lies in it, by whichever links and mounts.
func (l Location) Contains(inner Location) bool {
	return l.Path != "" && (isBelow(inner.Path, l.Path) || (l.Identity != "" && isBelow(inner.Identity, l.Identity)))
}

// ValidName reports whether an application, or a protected namespace or service, can have a name.
func ValidName(name string) bool {
	isLabel := func(text string) bool { return len(validation.IsDNS1123Label(text)) == 0 }
	namespace := api.AppNamespace(name)
	if namespace == "" {
		return isLabel(name)
	}
	return isLabel(namespace) && (name == api.NamespaceApp(namespace) || isLabel(api.AppService(name)))
}

// isNamespace reports whether a workload's name is that of a protected namespace, and not of an application.
func isNamespace(name string) bool { return api.AppNamespace(name) != "" }

// ClaimPath returns what the pods mount for a protected claim.
func ClaimPath(name, claim string) string { return filepath.Join(Path(name), claim) }

// pathPrefix returns the directory that stands for / on a simulated host. On a real host it is "".
func (h Host) pathPrefix() string { return strings.TrimSuffix(h.Root, Root) }

// isDir reports whether a path is a directory, and not a link to one.
func isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

// isBelow reports whether path is dir, or lies inside it.
func isBelow(path, dir string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
}

// Overlap reports whether one of two directories contains the other.
func Overlap(a, b string) bool {
	a = filepath.Clean(a)
	b = filepath.Clean(b)
	return isBelow(a, b) || isBelow(b, a)
}

var (
	// systemTrees belong to the host with all their content.
	systemTrees = strings.Fields("/bin /boot /dev /etc /lib /proc /run /sbin /sys /usr /var/log /var/lib/containerd /var/lib/docker /var/lib/dpkg " +
		"/var/lib/etcd /var/lib/kubelet /var/lib/relevo /var/lib/rancher/k3s/agent /var/lib/rancher/k3s/server")
	// systemDirs may contain volumes.
	systemDirs = strings.Fields("/home /media /mnt /opt /root /srv /tmp /var/tmp")
	// localKinds are the file systems whose directories can be exchanged, and that no other host has.
	localKinds = strings.Fields("ext2 ext3 ext4 xfs btrfs f2fs zfs bcachefs overlay tmpfs")
)

// IsSystemPath reports whether a directory belongs to the operating system or is a user's home, so that relevo must
// not move it.
func IsSystemPath(path string) bool {
	return slices.Contains(systemDirs, path) ||
		filepath.Dir(path) == "/home" ||
		slices.ContainsFunc(systemTrees, func(tree string) bool { return Overlap(path, tree) })
}

// IsManagedPath reports whether a directory lies in relevo's own on any disk, and was not handed back there.
func IsManagedPath(path string) bool {
	return strings.Contains(path+"/", "/"+filepath.Base(Root)+"/") && filepath.Base(filepath.Dir(path)) != "."+returnedDir
}

// checkMovable fails for a directory that relevo must not move.
func (t *task) checkMovable(dir, claim string) error {
	path := strings.TrimPrefix(dir, t.host.pathPrefix())
	mount := storage.Under(dir)
	switch {
	case !isDir(dir):
		return fmt.Errorf("%s is not a directory", path)
	case dir == t.claimDir(claim): // It has been moved already.
		return nil
	case IsSystemPath(path) || IsManagedPath(path) || IsManagedPath(identityOf(dir)):
		return fmt.Errorf("%s belongs to the host: give the volume a directory of its own", path)
	case !slices.Contains(localKinds, mount.Kind):
		return fmt.Errorf("%s is on %s, and not on a local Linux file system", path, mount.Kind)
	case mount.Point == dir || len(mountsBelow(dir)) > 0:
		return fmt.Errorf("%s is a mount point, or contains one: give the volume a directory inside that file system", path)
	}
	return nil
}

// claimDir returns the directory of a protected claim, without links on the way to it.
func (t *task) claimDir(claim string) string {
	return filepath.Join(storage.Resolve("/", t.dataDir()), claim)
}

// missingClaims returns the names in args.Claims that have no subdirectory in the data directory. A symbolic link
// counts as missing, since a copy would contain only the link.
func (t *task) missingClaims() (names []string) {
	for _, claim := range t.args.Claims {
		if !isDir(t.claimDir(claim.Name)) {
			names = append(names, claim.Name)
		}
	}
	return names
}

// locate returns a [Location] for each claim. The claims share a time limit for measuring their sizes.
func (t *task) locate(ctx context.Context) (any, error) {
	var all []Location
	end := time.Now().Add(measureLimit)
	for i, claim := range t.args.Claims {
		claimsLeft := len(t.args.Claims) - i
		share, cancel := context.WithTimeout(ctx, time.Until(end)/time.Duration(claimsLeft))
		location := t.locateClaim(share, claim)
		cancel()
		if from := t.claimDir(claim.Name); !t.args.SizesOnly && isDir(from) && !t.canReturn(claim) {
			location.ReturnsTo = strings.TrimPrefix(returnedDirOf(from), t.host.pathPrefix())
		}
		all = append(all, location)
	}
	return all, nil
}

// locateClaim returns the real path, size and disk of a claim's directory, and why it cannot be protected, if so.
func (t *task) locateClaim(ctx context.Context, claim Claim) Location {
	// The prefix is empty except on simulated hosts.
	dir, err := filepath.EvalSymlinks(t.host.pathPrefix() + claim.Path)
	if err != nil {
		return Location{WhyUnprotectable: err.Error()}
	}
	// Measuring a large directory runs out of time. The size counted until then is still a lower bound.
	summary, measureErr := mirror.Measure(ctx, dir)
	location := Location{
		Path:     strings.TrimPrefix(dir, t.host.pathPrefix()),
		Identity: identityOf(dir),
		Disk:     t.args.Disk,
		Size:     summary.Size,
		AtLeast:  measureErr != nil,
	}
	if t.args.SizesOnly { // The rest reads the mounts of all pods, for each claim.
		return location
	}
	if err := t.checkMovable(dir, claim.Name); err != nil {
		location.WhyUnprotectable = err.Error()
		return location
	}
	if claim.Joining && t.host.Whereabouts != nil && dir != t.claimDir(claim.Name) {
		if err := checkOnlookers(dir); err != nil {
			location.WhyUnprotectable = err.Error()
			return location
		}
	}
	// Protecting a claim renames its directory into the workload's, which works only within one file system.
	claimDisk := storage.Under(dir).Point
	workloadDisk := storage.Under(t.dataDir()).Point
	if claimDisk != workloadDisk {
		// Disk tells the master where to create the workload's directory (t.dir). If that directory already exists on
		// another file system, the claim cannot be renamed into it.
		location.Disk = claimDisk
		if exists(t.dir) {
			location.WhyUnprotectable = location.Path + " is on another file system than " + storage.Resolve("/", t.dir)
		}
	}
	return location
}

// enclose moves the directory of each joining claim into the data directory, which is what gets copied. A stand-in
// at the old path keeps the claim's PersistentVolume working. If it has to be a link, it becomes one after the step.
// It skips claims that were moved already.
func (t *task) enclose(context.Context) error {
	if err := t.ensureDir(); err != nil {
		return err
	}
	if err := os.MkdirAll(t.dataDir(), 0o700); err != nil {
		return err
	}
	// The new directories must survive a power cut before any data is moved into them.
	if err := mirror.SyncFileSystem(t.dir); err != nil {
		return err
	}
	for _, claim := range t.args.Claims {
		from := t.host.pathPrefix() + claim.Path
		to := t.claimDir(claim.Name)
		alreadyMoved := (storage.Resolve("/", from) == to || t.hasStandIn(claim)) && isDir(to)
		if alreadyMoved {
			continue
		}
		if err := t.checkMovable(from, claim.Name); err != nil {
			return err
		}
		if err := removeLeftovers(from, to); err != nil {
			return err
		}
		if isDir(to) { // A copy has brought the directory of an earlier claim with this name. Set that aside.
			aside := t.host.newAsidePath(t.args.Name)
			if err := os.Mkdir(aside, 0o700); err != nil {
				return err
			}
			t.reportAside("the data of an earlier claim "+claim.Name, aside)
			if err := renameDurably(to, filepath.Join(aside, claim.Name)); err != nil {
				return err
			}
		}
		if err := t.moveIn(claim); err != nil {
			return err
		}
	}
	return nil
}

// relocate moves a directory and leaves a link to it, in one atomic step. So the old path leads to the files at every
// moment, also after a power cut, and running pods keep their mounts.
func relocate(from, to string) error {
	if err := removeLink(to); err != nil {
		return err
	}
	// The link points at itself only until the exchange puts it at the old path.
	if err := os.Symlink(to, to); err != nil {
		return err
	}
	if err := durable.Sync(filepath.Dir(to)); err != nil {
		return err
	}
	if err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_EXCHANGE); err != nil {
		return errors.Join(fmt.Errorf("move %s to %s: %w", from, to, err), os.Remove(to))
	}
	return errors.Join(durable.Sync(filepath.Dir(to)), durable.Sync(filepath.Dir(from)))
}

// removeLink deletes the link that an interrupted move, or one in the other direction, has left at a destination.
func removeLink(to string) error {
	if !isSymlink(to) {
		return nil
	}
	return os.Remove(to)
}

// handBack moves the directory of one claim out of the data directory, and returns its new path.
func (t *task) handBack(ctx context.Context) (any, error) {
	if _, err := t.checkDisk(); err != nil {
		return nil, err
	}
	if len(t.args.Claims) != 1 {
		return nil, errors.New("the step needs exactly one claim")
	}
	claim := t.args.Claims[0]
	var dir string
	err := t.host.withStandIns(func() (err error) {
		if err := t.vacate(ctx, claim); err != nil {
			return err
		}
		if dir, err = t.handBackClaim(claim); err != nil {
			return err
		}
		return t.host.setStandIn(claim.Path, nil)
	})
	return strings.TrimPrefix(dir, t.host.pathPrefix()), err
}

// handBackClaim moves a claim's directory out of the data directory, and returns where it is then: at its original
// path if that is free and on the same file system, else in returnedDir.
func (t *task) handBackClaim(claim Claim) (string, error) {
	from := t.claimDir(claim.Name)
	to := t.host.pathPrefix() + claim.Path
	switch {
	case claim.Joining && isDir(to): // Its protection was begun, but the directory has not left its original path.
		return to, removeLeftovers(to, from)
	case isSymlink(from): // An earlier attempt has moved it, and left this link to its new place.
		return os.Readlink(from)
	case !isDir(from): // There is nothing to move.
		return from, nil
	}
	if t.canReturn(claim) && os.MkdirAll(filepath.Dir(to), 0o755) == nil {
		// Success and failure are both final, except for EXDEV: onSameDisk cannot tell btrfs subvolumes apart, between
		// which no rename works.
		if err := relocate(from, to); !errors.Is(err, unix.EXDEV) {
			return to, err
		}
	}
	return t.moveToReturnedDir(from, claim)
}

// canReturn reports whether the directory of a protected claim can go back to its original path.
func (t *task) canReturn(claim Claim) bool {
	path := t.host.pathPrefix() + claim.Path
	dir := t.claimDir(claim.Name)
	return !IsSystemPath(claim.Path) && onSameDisk(path, dir) && (t.hasStandIn(claim) || isFreeFor(path, dir))
}

// returnedDirOf returns the returnedDir on the disk of a protected claim's directory.
func returnedDirOf(from string) string {
	// from is ROOT/WORKLOAD/data/CLAIM, where ROOT holds all workloads on that disk. returnedDir is normally a sibling
	// of ROOT; the fallback is a hidden directory inside ROOT.
	dir := filepath.Join(filepath.Dir(from), "../../..", returnedDir)
	if storage.Under(dir).Point != storage.Under(from).Point { // ROOT is a mount point, which a rename cannot leave.
		return filepath.Join(filepath.Dir(from), "../..", "."+returnedDir)
	}
	return dir
}

// moveToReturnedDir moves from, the directory of a claim that cannot go back to its original path, to an unused name
// in returnedDir on the same disk. It leaves a link behind, and returns the new path.
func (t *task) moveToReturnedDir(from string, claim Claim) (string, error) {
	dir := returnedDirOf(from)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	to := filepath.Join(dir, api.AppNamespace(t.args.Name)+"_"+claim.Name)
	for exists(to) {
		to += "_"
	}
	return to, relocate(from, to)
}

// onSameDisk reports whether the file system of dir would also have path, as a rename needs it.
func onSameDisk(path, dir string) bool {
	return !lacksDisk(path) && storage.Under(filepath.Dir(path)).Point == storage.Under(dir).Point
}

// isFreeFor reports whether path has nothing, or only a link that relevo has left for dir.
func isFreeFor(path, dir string) bool {
	if target, err := os.Readlink(path); err == nil {
		// relocate leaves a link to dir when it moves the directory away from path, and a link that points at itself
		// when it is interrupted on the way back.
		return target == dir || target == path
	}
	return !exists(path)
}

// withClaimDirs wraps a step that replaces the live data by a copy or backup. Afterwards it creates an empty,
// world-writable directory, as a provisioner would, for each claim that the restored data lacks. Otherwise the claim's
// pod would wait for ever.
func withClaimDirs(put func(*task, context.Context) (any, error)) func(*task, context.Context) (any, error) {
	return func(t *task, ctx context.Context) (any, error) {
		result, err := put(t, ctx)
		if err != nil {
			return nil, err
		}
		for _, claim := range t.args.Claims {
			dir := t.claimDir(claim.Name)
			if isDir(dir) {
				continue
			}
			t.report.Warn("has started the claim " + claim.Name + " empty, since that copy lacks it")
			// RemoveAll clears a leftover link, and Chmod sets the bits that the umask has taken from Mkdir.
			if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o777), os.Chmod(dir, 0o777), durable.Sync(t.dataDir())); err != nil {
				return nil, err
			}
		}
		return result, nil
	}
}

// hasData reports whether a workload's directory contains live data, including data hidden during a restore of the
// cluster. The links that a formerly protected namespace leaves behind do not count.
func hasData(dir string) bool {
	data := filepath.Join(dir, "data")
	return exists(filepath.Join(dir, heldDir)) || (exists(data) && !onlyLinks(filepath.Base(dir), data))
}

// onlyLinks reports whether name is a namespace whose data directory, data, has no subdirectory. That is the state
// after all its claims were moved out, each leaving a symbolic link.
func onlyLinks(name, data string) bool {
	if !isNamespace(name) {
		return false
	}
	entries, err := os.ReadDir(data)
	return err == nil && !slices.ContainsFunc(entries, os.DirEntry.IsDir)
}

// podsMounting returns the UIDs of the pods that have mounted a directory that isData selects. It reads the mount
// table of every process, because a hostPath volume is mounted only inside the container, and not by the kubelet.
func (h Host) podsMounting(isData func(storage.Bind) bool) (pods []string) {
	podGroup := regexp.MustCompile(`pod([0-9a-f-]{36})`)
	standIns := h.standInIdentities()
	for _, pid := range processes() {
		groups, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)) // It may have ended.
		// match[1] is the UID, which the kubelet's driver for systemd writes with underscores.
		match := podGroup.FindStringSubmatch(strings.ReplaceAll(string(groups), "_", "-"))
		if match == nil || slices.Contains(pods, match[1]) {
			continue
		}
		mounts := storage.Binds(pid)
		for _, m := range mounts {
			// m.Root is the mount's source directory, and m.Point is where the process sees it. A pod that mounts the
			// host's / also sees other pods' volumes, under the kubelet's pods/ directory. Those do not count.
			belongsToOtherPod := strings.Contains(m.Point, "/pods/")
			if isData(m) && !belongsToOtherPod && !showsStandIn(m, mounts, standIns) {
				pods = append(pods, match[1])
				break
			}
		}
	}
	return pods
}
