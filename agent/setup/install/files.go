package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/deploy"
	"relevo.dev/relevo/agent/deploy/plan"
	"relevo.dev/relevo/agent/deploy/release"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/util/durable"
)

// Where k3s's installer puts the program.
const (
	binDir  = "/usr/local/bin"
	program = binDir + "/k3s"
)

func (b *board) findRelease(ctx context.Context) (r plan.Release, err error) {
	src, version, err := release.Find(ctx, b.Source, b.Version)
	if err != nil {
		return r, err
	}
	r.Version, r.From = version, src.String()
	for _, arch := range b.Arches {
		if images, err := release.Check(ctx, src, arch); err != nil {
			return r, err
		} else if !images {
			r.NoImages = append(r.NoImages, arch)
		}
	}
	return r, nil
}

// download fills the store from which the other boards fetch.
func (b *board) download(ctx context.Context) error {
	src, _, err := release.Find(ctx, b.Source, b.Version)
	if err != nil {
		return err
	}
	return b.fill(ctx, src, b.Arches...)
}

func (b *board) fetch(ctx context.Context) error {
	return b.fill(ctx, release.Board{Agent: b.agent, Node: b.Giver, Version: b.Version}, release.ArchOf(machine()))
}

func (b *board) fill(ctx context.Context, src release.Source, arches ...release.Arch) error {
	dir, err := b.store()
	if err != nil {
		return err
	}
	for _, other := range release.Versions(filepath.Dir(dir)) {
		if other != b.Version {
			_ = os.RemoveAll(filepath.Join(filepath.Dir(dir), other)) // it only takes room
		}
	}
	for _, arch := range arches {
		if err := release.Fetch(ctx, src, arch, dir, b); err != nil {
			return err
		}
	}
	return nil
}

// begin notes what is about to be added, before anything is.
func (b *board) begin(ctx context.Context) error {
	m, err := deploy.ReadMarker(b.cfg.DataDir)
	if err != nil {
		return err
	}
	found := host.Look(ctx)
	if b.Bare && found.Kind != detect.Nothing && b.Role != api.RoleVoter {
		return fmt.Errorf("it has got %s since the plan was made, which is left alone: run the command again", found.What)
	}
	if m == nil {
		m = &plan.Marker{}
	}
	m.Role, m.Chosen, m.Version, m.VIP, m.Whole = b.Role, b.Chosen, b.Version, b.VIP.Addr(), false
	m.Brought = m.Brought || b.Bare && b.Role != api.RoleVoter
	m.ServerUnit = m.ServerUnit || b.serves() && found.Server == nil
	m.Candidate = m.Candidate || b.serves() && b.cfg.Candidate == nil
	return b.mark(m)
}

func (b *board) serves() bool { return b.Role == api.RoleMaster || b.Role == api.RoleStandby }

// finish notes that all is done and proven, and empties the store.
func (b *board) finish(context.Context) error {
	if err := os.RemoveAll(release.Store(b.cfg.DataDir)); err != nil || b.Role == "" {
		return err
	}
	m, err := b.marker()
	if err != nil {
		return err
	}
	syscall.Sync() // systemctl and k3s do not, and the mark must not outlive what it stands for
	m.Whole = true
	return b.mark(m)
}

// dataDir returns k3s's on this board. A new standby gets the master's, since copied files keep their paths.
func (b *board) dataDir(s *k3s.Settings, m *plan.Marker) string {
	if m.Brought && b.serves() && s.From("data-dir") == "" {
		return b.DataDir
	}
	return s.Dir()
}

// installProgram puts program and images in place. The program comes last, so a board that has it has all.
func (b *board) installProgram(ctx context.Context) error {
	m, err := b.marker()
	if err != nil {
		return err
	}
	found := host.Look(ctx)
	s, err := settings(found)
	if err != nil {
		return err
	}
	dataDir, path := b.dataDir(s, m), b.programOf(ctx, found)
	if !exists(path) {
		if err := b.takeFromStore(ctx, path, dataDir); err != nil {
			return err
		}
	}
	if err := importOnce(dataDir); err != nil {
		return err
	}
	if !m.Brought {
		return nil
	}
	for _, name := range []string{"kubectl", "crictl", "ctr"} {
		if _, err := exec.LookPath(name); err != nil && !exists(filepath.Join(binDir, name)) {
			if err := os.Symlink("k3s", filepath.Join(binDir, name)); err != nil {
				return err
			}
		}
	}
	return nil
}

// importOnce keeps k3s from importing its image archives again at each takeover.
func importOnce(dataDir string) error {
	if !exists(k3s.ImagesDir(dataDir)) {
		return nil
	}
	if err := writeNew(k3s.ImageCache(dataDir), "", 0o644); err != nil {
		return err
	}
	_ = k3s.RoundImageTimes(dataDir) // an archive on a read-only disk only costs the time of its import
	return nil
}

// takeFromStore installs the binary at path, and its images.
func (b *board) takeFromStore(ctx context.Context, path, dataDir string) error {
	dir, err := b.store()
	if err != nil {
		return err
	}
	arch := release.ArchOf(machine())
	// It is tried beside its place: the store may lie on a disk that runs nothing.
	trial := filepath.Join(filepath.Dir(path), ".k3s.new")
	defer os.Remove(trial)
	if err := place(ctx, filepath.Join(dir, arch.Program()), trial, 0o755); err != nil {
		return err
	}
	if version, err := versionOf(ctx, trial); err != nil {
		return fmt.Errorf("%s does not run on this %s, so it is not installed: it may be for another architecture; replace the files of the release (%w)", arch.Program(), machine(), err)
	} else if version != b.Version {
		return fmt.Errorf("%s is k3s %.40s, and not %s, so it is not installed: name the version of the files with --version", arch.Program(), version, b.Version)
	}
	for _, name := range arch.Images() {
		from := filepath.Join(dir, name)
		if !exists(from) {
			continue
		}
		if exists(path) { // an upgrade
			if err := setArchivesAside(dataDir); err != nil {
				return err
			}
		}
		if err := place(ctx, from, filepath.Join(k3s.ImagesDir(dataDir), name), 0o644); err != nil {
			return err
		}
		break
	}
	return errors.Join(os.Rename(trial, path), durable.Sync(filepath.Dir(path)))
}

// place gives a file of the store a second name, which spares the card a copy where both lie on one file system.
func place(ctx context.Context, from, to string, mode os.FileMode) error {
	part := filepath.Join(filepath.Dir(to), "."+filepath.Base(to)+".part") // k3s imports no file with this ending
	_ = os.Remove(part)
	defer os.Remove(part)
	err := os.MkdirAll(filepath.Dir(to), 0o755)
	if err == nil && os.Link(from, part) != nil {
		err = durable.Copy(ctx, from, part, mode)
	}
	if err == nil {
		err = errors.Join(os.Chmod(part, mode), os.Rename(part, to), durable.Sync(filepath.Dir(to)))
	}
	if err != nil {
		return fmt.Errorf("install %s: %w; make room there, or check that disk", to, err)
	}
	return nil
}
