package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/agent/replica/rehearse"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/systemd"
)

// Stage is a directory in which a candidate has a backup, laid out as a standby's copy. Nothing else on the host is
// touched until [Stage.BecomeCopy].
type Stage struct {
	cfg  *config.Config
	name string
	// About describes the backup for the history.
	About  string
	copied atomic.Bool
}

// NewStage returns the stage with this name, which is also that of its directory and of its sandbox.
func NewStage(cfg *config.Config, name string) *Stage { return &Stage{cfg: cfg, name: name} }

func (s *Stage) plane() *config.ControlPlane { return &s.cfg.Candidate.ControlPlane }

// Dir returns its directory.
func (s *Stage) Dir() string { return filepath.Join(s.cfg.DataDir, s.name) }

func (s *Stage) database() string {
	return filepath.Join(s.Dir(), datastoreOf(*s.plane()).copies.File())
}

func (s *Stage) mirror() string { return filepath.Join(s.Dir(), "identity") }

// spareRoom stays free beside a stage, for the control plane and for the votes.
const spareRoom = 200 << 20

// Begin empties the stage, and makes sure that the disk has room for so many bytes.
func (s *Stage) Begin(ctx context.Context, bytes int64) error {
	if err := errors.Join(s.Remove(ctx), os.MkdirAll(s.Dir(), 0o700)); err != nil {
		return err
	}
	return kine.Space(s.Dir(), bytes+spareRoom)
}

// Create creates the file of the database.
func (s *Stage) Create() (*os.File, error) {
	return os.OpenFile(s.database(), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

// Remove removes the stage, and all that was started on it.
func (s *Stage) Remove(ctx context.Context) error {
	if _, err := os.Stat(s.Dir()); err != nil {
		return nil
	}
	m := systemd.NewManager()
	defer m.Close()
	if r := s.rehearser(m); r.begun() {
		if err := r.Clean(context.WithoutCancel(ctx)); err != nil {
			return err // an image may still be shown in the directory
		}
	}
	return os.RemoveAll(s.Dir())
}

func (s *Stage) accepted() files.Spec {
	spec := IdentityOf(s.plane())
	spec.Accept = s.plane().CanCopy
	return spec
}

// ErrCertificates means that clients would reject a control plane with these keys.
var ErrCertificates = errors.New("the certificates are not valid now")

// SetIdentity puts the control plane's keys beside the database. They have to lie where this host has its own.
func (s *Stage) SetIdentity(ctx context.Context, x files.Export) error {
	if err := files.Import(ctx, s.mirror(), s.accepted(), x); err != nil {
		return err
	}
	d := Dataset{DataDir: s.plane().DataDir, mirror: s.mirror(), identity: s.accepted(), ca: s.plane().API.CAFile}
	if err := d.Certificates(time.Now()); err != nil {
		return fmt.Errorf("%w: %w", ErrCertificates, err)
	}
	return nil
}

// Identity returns these keys.
func (s *Stage) Identity() (files.Export, error) {
	return files.ExportMirror(s.mirror(), s.plane().Identity)
}

// Claim makes the database a complete copy from the master of a term in a cluster. Its promotion gives out no
// revision up to floor.
func (s *Stage) Claim(ctx context.Context, cluster string, term uint64, floor int64) error {
	c, err := datastoreOf(*s.plane()).copies.Open(ctx, s.database())
	if err != nil {
		return err
	}
	n := revlog.Notes{Cluster: cluster, Term: term, Complete: true, Floor: floor}
	if was := c.Notes(); was.Cluster == cluster {
		n.Forks = was.Forks
	}
	if err = c.SetNotes(ctx, n); err == nil {
		err = c.Commit(ctx)
	}
	return errors.Join(err, c.Close(ctx))
}

func (s *Stage) rehearser(m *systemd.Manager) *sandboxRehearser {
	return &sandboxRehearser{cfg: s.cfg, unit: "relevo-" + s.name, in: s.Dir(), copy: s.database(), mirror: s.mirror(), systemd: m, board: func() kubeadm.Board {
		return kubeadm.Board{Name: cmp.Or(s.cfg.Kubernetes.Node, s.cfg.Node), Address: ownNetwork(Config{Config: s.cfg}).Addr()}
	}}
}

// Rehearse starts the control plane on the backup, as a standby does on its copy. With serve it goes on; see
// [rehearse.Config].
func (s *Stage) Rehearse(ctx context.Context, term uint64, serve func(context.Context, rehearse.Served) error) rehearse.Report {
	m := systemd.NewManager()
	defer m.Close()
	r := s.rehearser(m)
	r.serve = serve
	return r.Rehearse(ctx, term)
}

// Changes tells what a restore would do to the objects in this host's own datastore, or else in its copy.
func (s *Stage) Changes(ctx context.Context, own bool) ([]api.KindChange, error) {
	places := KeptData(s.cfg)
	now := places.Datastore
	if !own {
		now = places.Copy
		if n, _ := DatasetOf(s.cfg).store().copyNotes(ctx); !n.Complete {
			now = ""
		}
	}
	return lost.Tally(ctx, places.Store, now, s.database())
}

// BecomeCopy implements [takeover.Backup]. The copy of before is kept aside.
func (s *Stage) BecomeCopy(ctx context.Context, term uint64) (string, error) {
	to := DatasetOf(s.cfg).Copy
	x, err := s.Identity()
	if err == nil {
		err = files.Import(ctx, filepath.Join(filepath.Dir(to), "identity"), s.accepted(), x)
	}
	if err == nil {
		_, err = datastoreOf(*s.plane()).copies.Aside(ctx, to, term)
	}
	if err == nil {
		err = errors.Join(durable.Sync(s.database()), durable.Rename(s.database(), to))
	}
	if err != nil {
		return "", fmt.Errorf("make the backup this host's replica: %w", err)
	}
	s.copied.Store(true)
	return "restored " + s.About, nil
}

// Copied reports whether BecomeCopy has succeeded.
func (s *Stage) Copied() bool { return s.copied.Load() }
