package steps

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"relevo.dev/relevo/agent/addons/maintenance/deploy"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/health"
)

// Where k3s's installer puts the binary.
const (
	binDir        = "/usr/local/bin"
	defaultBinary = binDir + "/k3s"
)

func (t *task) findRelease(ctx context.Context) (r plan.Release, err error) {
	src, version, err := release.Find(ctx, t.Source, release.Wanted(t.Version, os.Getenv))
	if err != nil {
		return r, err
	}
	r.Version, r.From = version, src.String()
	for _, arch := range t.Arches {
		images, err := release.Check(ctx, src, arch)
		if err != nil {
			return r, err
		}
		if !images {
			r.NoImages = append(r.NoImages, arch)
		}
	}
	return r, nil
}

// download fills the store from which the other hosts fetch.
func (t *task) download(ctx context.Context) error {
	src, _, err := release.Find(ctx, t.Source, t.Version)
	if err != nil {
		return err
	}
	return t.fillStore(ctx, src, t.Arches...)
}

func (t *task) fetch(ctx context.Context) error {
	return t.fillStore(ctx, release.Board{Agent: t.Agent, Node: t.Giver, Version: t.Version}, release.ArchOf(health.Machine()))
}

func (t *task) fillStore(ctx context.Context, src release.Source, arches ...release.Arch) error {
	dir, err := t.releaseDir(t.Version)
	if err != nil {
		return err
	}
	for _, other := range release.Versions(filepath.Dir(dir)) {
		if other != t.Version {
			_ = os.RemoveAll(filepath.Join(filepath.Dir(dir), other)) // it only takes room
		}
	}
	for _, arch := range arches {
		if err := release.Fetch(ctx, src, arch, dir, t.Report); err != nil {
			return err
		}
	}
	return nil
}

// writeMarker notes what is about to be added, before anything is.
func (t *task) writeMarker(ctx context.Context) error {
	m, err := deploy.ReadMarker(t.Config.DataDir)
	if err != nil {
		return err
	}
	found := t.Detect(ctx)
	if t.Bare && found.Kind != detect.Nothing && t.Role != api.RoleVoter {
		return fmt.Errorf("the host has got %s since the plan was made, which is left alone: run the command again", found.What)
	}
	if m == nil {
		m = &plan.Marker{}
	}
	m.Role = t.Role
	m.Chosen = t.Chosen
	m.Version = t.Version
	m.VIP = t.VIP.Addr()
	m.Whole = false
	m.Brought = m.Brought || t.Bare && t.Role != api.RoleVoter
	m.ServerUnit = m.ServerUnit || t.runsServer() && found.Server == nil
	m.Candidate = m.Candidate || t.runsServer() && t.Config.Candidate == nil
	return t.saveMarker(m)
}

func (t *task) runsServer() bool { return t.Role == api.RoleMaster || t.Role == api.RoleStandby }

// finish notes that all is done and proven, and empties the store.
func (t *task) finish(context.Context) error {
	if err := os.RemoveAll(release.Store(t.Config.DataDir)); err != nil {
		return err
	}
	if t.Role == "" { // the host only held the release
		return nil
	}
	m, err := t.readMarker()
	if err != nil {
		return err
	}
	syscall.Sync() // systemctl and k3s do not, and the mark must not outlive what it stands for
	m.Whole = true
	return t.saveMarker(m)
}

// dataDir returns k3s's on this host. A new standby gets the master's, since copied files keep their paths.
func (t *task) dataDir(s *k3s.Settings, m *plan.Marker) string {
	if m.Brought && t.runsServer() && s.From("data-dir") == "" {
		return t.DataDir
	}
	return s.Dir()
}

// installBinary puts binary and images in place. The binary comes last, so a host that has it has all.
func (t *task) installBinary(ctx context.Context) error {
	m, err := t.readMarker()
	if err != nil {
		return err
	}
	found := t.Detect(ctx)
	s, err := Settings(found)
	if err != nil {
		return err
	}
	dataDir := t.dataDir(s, m)
	path := t.BinaryPath(ctx, found)
	if !step.Exists(path) {
		if err := t.InstallRelease(ctx, t.Version, path, dataDir, nil); err != nil {
			return err
		}
	}
	if err := ImportOnce(dataDir); err != nil {
		return err
	}
	if !m.Brought {
		return nil
	}
	for _, name := range []string{"kubectl", "crictl", "ctr"} {
		if _, err := exec.LookPath(name); err != nil && !step.Exists(filepath.Join(binDir, name)) {
			if err := os.Symlink("k3s", filepath.Join(binDir, name)); err != nil {
				return err
			}
		}
	}
	return nil
}

// ImportOnce keeps k3s from importing its image archives again at each takeover.
func ImportOnce(dataDir string) error {
	if !step.Exists(k3s.ImagesDir(dataDir)) {
		return nil
	}
	if err := writeNew(k3s.ImageCache(dataDir), "", 0o644); err != nil {
		return err
	}
	_ = k3s.RoundImageTimes(dataDir) // an archive on a read-only disk only costs the time of its import
	return nil
}

// InstallRelease installs the binary at path, and its images. It calls beforeImages, unless nil, if the release has any.
func (k K3s) InstallRelease(ctx context.Context, version, path, dataDir string, beforeImages func() error) error {
	dir, err := k.releaseDir(version)
	if err != nil {
		return err
	}
	arch := release.ArchOf(health.Machine())
	// It is tried beside its place: the store may lie on a disk that runs nothing.
	trial := filepath.Join(filepath.Dir(path), ".k3s.new")
	defer os.Remove(trial)
	if err := installFile(ctx, filepath.Join(dir, arch.Program()), trial, 0o755); err != nil {
		return err
	}
	got, err := k.VersionOf(ctx, trial)
	if err != nil {
		return fmt.Errorf("%s does not run on this %s, so it is not installed: it may be for another architecture; replace the files of the release (%w)", arch.Program(), health.Machine(), err)
	}
	if got != version {
		return fmt.Errorf("%s is k3s %.40s, and not %s, so it is not installed: name the version of the files with --version", arch.Program(), got, version)
	}
	for _, name := range arch.Images() {
		from := filepath.Join(dir, name)
		if !step.Exists(from) {
			continue
		}
		if beforeImages != nil {
			if err := beforeImages(); err != nil {
				return err
			}
		}
		if err := installFile(ctx, from, filepath.Join(k3s.ImagesDir(dataDir), name), 0o644); err != nil {
			return err
		}
		break
	}
	return durable.Rename(trial, path)
}

func installFile(ctx context.Context, from, to string, mode os.FileMode) error {
	if err := linkOrCopy(ctx, from, to, mode); err != nil {
		return fmt.Errorf("install %s: %w; make room there, or check that disk", to, err)
	}
	return nil
}

// linkOrCopy prefers a hard link, which spares the SD card a copy.
func linkOrCopy(ctx context.Context, from, to string, mode os.FileMode) error {
	dir := filepath.Dir(to)
	part := filepath.Join(dir, "."+filepath.Base(to)+".part") // k3s imports no file with this ending
	_ = os.Remove(part)
	defer os.Remove(part)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if os.Link(from, part) != nil {
		if err := durable.Copy(ctx, from, part, mode); err != nil {
			return err
		}
	}
	if err := os.Chmod(part, mode); err != nil {
		return err
	}
	return durable.Rename(part, to)
}
