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

// Stage is a directory in which a candidate unpacks a backup, with the same layout as a standby's replica. Nothing else
// on the host is touched until [Stage.BecomeCopy].
type Stage struct {
	cfg  *config.Config
	name string
	// About describes the backup, for the cluster's history.
	About  string
	copied atomic.Bool
}

// NewStage returns a staging directory for unpacking a backup, without creating it. name is the name of the directory
// and of the sandbox in which the backup is rehearsed.
func NewStage(cfg *config.Config, name string) *Stage { return &Stage{cfg: cfg, name: name} }

func (s *Stage) controlPlane() *config.ControlPlane { return &s.cfg.Candidate.ControlPlane }

// Dir returns the stage's directory.
func (s *Stage) Dir() string { return filepath.Join(s.cfg.DataDir, s.name) }

func (s *Stage) databasePath() string {
	return filepath.Join(s.Dir(), datastoreOf(*s.controlPlane()).copies.File())
}

func (s *Stage) mirrorDir() string { return filepath.Join(s.Dir(), "identity") }

// stageSpareBytes is the disk space that a stage must leave free, for the control plane and for Raft's log.
const stageSpareBytes = 200 << 20

// Begin deletes and recreates the staging directory, and checks that its disk has room for size bytes.
func (s *Stage) Begin(ctx context.Context, size int64) error {
	if err := errors.Join(s.Remove(ctx), os.MkdirAll(s.Dir(), 0o700)); err != nil {
		return err
	}
	return kine.RequireFreeSpace(s.Dir(), size+stageSpareBytes)
}

// Create creates the stage's database file, which must not exist yet.
func (s *Stage) Create() (*os.File, error) {
	return os.OpenFile(s.databasePath(), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

// Remove stops any rehearsal of the staged backup, and deletes the staging directory.
func (s *Stage) Remove(ctx context.Context) error {
	if _, err := os.Stat(s.Dir()); err != nil {
		return nil
	}
	manager := systemd.NewManager()
	defer manager.Close()
	if rehearser := s.rehearser(manager); rehearser.hasLeftovers() {
		if err := rehearser.Clean(context.WithoutCancel(ctx)); err != nil {
			return err // an image may still be mounted in the directory
		}
	}
	return os.RemoveAll(s.Dir())
}

// identitySpec describes the identity, and which other paths a backup may contain on this host.
func (s *Stage) identitySpec() files.Spec {
	spec := IdentityOf(s.controlPlane())
	spec.Accept = s.controlPlane().CanCopy
	return spec
}

// ErrCertificates means that clients would reject a control plane with these keys.
var ErrCertificates = errors.New("the certificates are not valid now")

// SetIdentity stores a backup's identity in the stage. Its files must have the paths at which this host keeps its own
// identity. The error is [ErrCertificates] if the files were stored, but their certificates are not valid now.
func (s *Stage) SetIdentity(ctx context.Context, identity files.Export) error {
	if err := files.Import(ctx, s.mirrorDir(), s.identitySpec(), identity); err != nil {
		return err
	}
	staged := Dataset{DataDir: s.controlPlane().DataDir, mirrorDir: s.mirrorDir(), identity: s.identitySpec(), caFile: s.controlPlane().API.CAFile}
	if err := staged.CheckCertificates(time.Now()); err != nil {
		return fmt.Errorf("%w: %w", ErrCertificates, err)
	}
	return nil
}

// Identity returns the identity that is stored in the stage.
func (s *Stage) Identity() (files.Export, error) {
	return files.ExportMirror(s.mirrorDir(), s.controlPlane().Identity)
}

// MarkAsReplica writes relevo's notes into the staged backup's database, so that a promotion accepts it as a complete
// replica of the master of term in cluster. That promotion uses only revisions above floor. The list of earlier
// revision jumps (Forks) is kept if the backup is of the same cluster.
func (s *Stage) MarkAsReplica(ctx context.Context, cluster string, term uint64, floor int64) error {
	db, err := datastoreOf(*s.controlPlane()).copies.Open(ctx, s.databasePath())
	if err != nil {
		return err
	}
	notes := revlog.Notes{Cluster: cluster, Term: term, Complete: true, Floor: floor}
	if previous := db.Notes(); previous.Cluster == cluster {
		notes.Forks = previous.Forks
	}
	if err = db.SetNotes(ctx, notes); err == nil {
		err = db.Commit(ctx)
	}
	return errors.Join(err, db.Close(ctx))
}

// rehearser returns a rehearser that works on the stage instead of this host's replica.
func (s *Stage) rehearser(manager *systemd.Manager) *sandboxRehearser {
	return &sandboxRehearser{
		cfg:         s.cfg,
		unit:        "relevo-" + s.name,
		parentDir:   s.Dir(),
		replicaPath: s.databasePath(),
		mirrorDir:   s.mirrorDir(),
		systemd:     manager,
		board: func() kubeadm.Board {
			return kubeadm.Board{Name: cmp.Or(s.cfg.Kubernetes.Node, s.cfg.Node), Address: ownAddress(Config{Config: s.cfg}).Addr()}
		},
	}
}

// Rehearse starts the control plane on the staged backup in a sandbox, as a standby does on its replica. If serve is
// not nil, it is called once the API is ready, and the control plane keeps running until it returns.
func (s *Stage) Rehearse(ctx context.Context, term uint64, serve func(context.Context, rehearse.Served) error) rehearse.Report {
	manager := systemd.NewManager()
	defer manager.Close()
	rehearser := s.rehearser(manager)
	rehearser.serve = serve
	return rehearser.Rehearse(ctx, term)
}

// Changes counts, by kind, the Kubernetes objects that a restore of the staged backup would change. If own is set, as
// on the master, it compares the backup with this host's datastore. Otherwise it compares it with the replica, or with
// nothing if the replica is incomplete.
func (s *Stage) Changes(ctx context.Context, own bool) ([]api.KindChange, error) {
	places := DatastorePlaces(s.cfg)
	current := places.Datastore
	if !own {
		current = places.Copy
		if notes, _ := DatasetOf(s.cfg).store().copyNotes(ctx); !notes.Complete {
			current = ""
		}
	}
	return lost.Tally(ctx, places.Store, current, s.databasePath())
}

// BecomeCopy implements [takeover.Backup]: it replaces this host's replica and replicated identity with those of the
// staged backup, so that the promotion for term serves the backup. The previous replica is set aside and kept.
func (s *Stage) BecomeCopy(ctx context.Context, term uint64) (string, error) {
	replicaPath := DatasetOf(s.cfg).Copy
	identity, err := s.Identity()
	if err == nil {
		err = files.Import(ctx, filepath.Join(filepath.Dir(replicaPath), "identity"), s.identitySpec(), identity)
	}
	if err == nil {
		_, err = datastoreOf(*s.controlPlane()).copies.Aside(ctx, replicaPath, term)
	}
	if err == nil {
		err = errors.Join(durable.Sync(s.databasePath()), durable.Rename(s.databasePath(), replicaPath))
	}
	if err != nil {
		return "", fmt.Errorf("make the backup this host's replica: %w", err)
	}
	s.copied.Store(true)
	return "restored " + s.About, nil
}

// Copied reports whether the staged backup has replaced this host's replica; see [Stage.BecomeCopy].
func (s *Stage) Copied() bool { return s.copied.Load() }
