package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/staging"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/util/wait"
)

// StageName names the directory and the sandbox of a backup that the agent has unpacked.
const StageName = "backup-check"

// keptFor is how long a backup stays unpacked while a person thinks about its restore.
const keptFor = 30 * time.Minute

// stage is the one place in which this host unpacks backups.
type stage struct {
	mu          sync.Mutex // held while it is worked on
	*host.Stage            // nil = no backup waits for its restore
	manifest    archive.Manifest
	ticket      string
	kept        chan struct{} // one has begun to wait
}

// examiningHost returns the host that examines a backup. A check spares the master; a restore happens there.
func (k *Keeper) examiningHost(ctx context.Context, q url.Values) ([]string, error) {
	standbys, master, err := k.candidates(ctx)
	switch {
	case err != nil:
		return nil, err
	case master == "" || q.Get(api.ParamFor) == api.ForCheck && len(standbys) > 0:
		return standbys[:1], nil
	}
	return []string{master}, nil
}

// examine unpacks a backup, and starts the control plane on it in a sandbox.
func (k *Keeper) examine(ctx context.Context, q url.Values, body io.Reader) (func(io.Writer) error, error) {
	s := &k.stage
	if !s.mu.TryLock() {
		return nil, errors.New("it works on another backup at the moment: try again when that is over")
	}
	cfg := k.Cluster.Live.Load()
	on := host.NewStage(cfg, StageName)
	s.Stage = nil
	force := q.Has(api.ParamForce)
	copies := int64(3) // the rehearsal copies it, and its datastore needs room to work
	if force {
		copies = 1
	}
	c, err := staging.Unpack(ctx, body, cfg, on, copies)
	if err != nil {
		s.mu.Unlock()
		if !force && q.Get(api.ParamFor) != api.ForCheck {
			err = staging.AdviseForce(err)
		}
		return nil, err
	}
	ctx, stop := k.whilePhaseLasts(ctx)
	return func(w io.Writer) (err error) {
		defer s.mu.Unlock()
		defer stop()
		out := json.NewEncoder(w)
		found, err := k.runChecks(ctx, on, c, q, func(step string) { _ = out.Encode(api.Progress{Step: step}) }) // the last line tells of an error
		if why := context.Cause(ctx); why != nil {
			err = why
		}
		if err == nil && !found.Rehearsal.OK {
			k.Cluster.Log.Warn("the check of a backup failed", "backup", staging.About(c.Manifest), "force", force, "err", found.Rehearsal.Error)
		}
		if err == nil && q.Get(api.ParamFor) == api.ForRestore && found.Restorable(force) {
			on.About = staging.About(c.Manifest)
			s.Stage, s.manifest, s.ticket = on, c.Manifest, rand.Text()
			found.Ticket = s.ticket
			wait.Wake(s.kept)
		} else {
			err = errors.Join(err, on.Remove(ctx))
		}
		if err != nil {
			return err
		}
		return out.Encode(api.Progress{Examined: &found})
	}, nil
}

func (k *Keeper) runChecks(ctx context.Context, on *host.Stage, c *archive.Contents, q url.Values, step func(string)) (found api.Examined, err error) {
	master, restores := k.holdsTerm(), q.Get(api.ParamFor) != api.ForCheck
	found = api.Examined{Node: k.node, NoMaster: restores && !master}
	identity, _, err := staging.Refreshed(c, time.Now(), staging.Move{})
	if err != nil {
		return found, err
	}
	if restores {
		if identity, err = k.chooseKeys(ctx, c, identity, master, q.Has(api.ParamKeys), &found); err != nil {
			return found, err
		}
	}
	begin := k.Cluster.Now()
	step("starting the control plane on it, in a sandbox on " + k.node)
	err = staging.AdviseKeys(on.SetIdentity(ctx, identity), c.Manifest)
	if err == nil {
		err = on.MarkAsReplica(ctx, k.Cluster.Identity.ClusterID(), 1, 0)
	}
	if err != nil {
		found.Rehearsal = api.Rehearsal{Node: k.node, At: begin.UTC(), Error: err.Error()}
		return found, nil
	}
	found.Rehearsal = on.Rehearse(ctx, 1, nil).Result(k.node, begin)
	if !restores || !found.Restorable(q.Has(api.ParamForce)) {
		return found, nil
	}
	step("comparing it with what the cluster has now")
	if found.Changes, err = on.Changes(ctx, master); err != nil {
		found.Warnings = append(found.Warnings, "what would change is not known, since the present datastore cannot be read: "+err.Error())
	}
	return found, nil
}

// chooseKeys returns the keys with which the control plane serves a restored backup, and refuses the backup of
// another cluster: none of this one's nodes could talk to its API.
//
// The present keys stay where they can: they may have been renewed, or name a new virtual IP. k3s has its keys in its
// datastore, too, and would refuse newer ones.
func (k *Keeper) chooseKeys(ctx context.Context, c *archive.Contents, then files.Export, master, wanted bool, found *api.Examined) (files.Export, error) {
	cp := k.Cluster.Config.Candidate.ControlPlane
	now, err := k.Host.Saver.Identity(master)
	sameCA := err == nil && len(now.Files[cp.API.CAFile]) > 0 && bytes.Equal(now.Files[cp.API.CAFile], then.Files[cp.API.CAFile])
	if !sameCA && c.ClusterID != k.Cluster.Identity.ClusterID() {
		return then, fmt.Errorf("the backup is of another cluster, %s (%.8s…), and its Kubernetes has another CA: `sudo relevo backup open FILE` reads objects out of it, and `sudo relevo init --restore FILE` starts it on a new host", c.Cluster, c.ClusterID)
	}
	for _, path := range slices.Sorted(maps.Keys(then.Files)) {
		if !bytes.Equal(then.Files[path], now.Files[path]) {
			found.Keys = append(found.Keys, path)
		}
	}
	if s, err := k.Host.Saver.Settings(ctx); err == nil && s.Version != "" && c.Version != "" && s.Version != c.Version {
		found.Warnings = append(found.Warnings, fmt.Sprintf("the backup was written by Kubernetes %s, and %s has %s", c.Version, k.node, s.Version))
	}
	if found.KeysStay = sameCA && !wanted && cp.Kind != config.KindK3s; found.KeysStay {
		return now, nil
	}
	return then, nil
}

// cleanStage removes what an earlier agent has left unpacked, and a backup that nobody has restored in time.
func (k *Keeper) cleanStage(ctx context.Context) {
	if k.Host == nil || k.Host.Saver == nil {
		return
	}
	remove := func(name string, mu *sync.Mutex, ticket string) {
		mu.Lock()
		defer mu.Unlock()
		if name == StageName {
			if k.stage.ticket != ticket {
				return
			}
			k.stage.Stage = nil
		}
		if err := host.NewStage(k.Cluster.Config, name).Remove(ctx); err != nil {
			k.Cluster.Log.Warn("what is left of a backup was not removed", "folder", filepath.Join(k.Cluster.Config.DataDir, name), "err", err)
		}
	}
	remove(host.SnapshotStage, &k.sendingArchive, "")
	remove(StageName, &k.stage.mu, "")
	if unlock, err := staging.LockOpening(k.Cluster.Config.DataDir); err == nil { // its command was killed
		remove(staging.Opened, new(sync.Mutex), "")
		_ = unlock() // only closes a directory
	}
	for wait.On(ctx, k.stage.kept) {
		k.stage.mu.Lock()
		ticket := k.stage.ticket
		k.stage.mu.Unlock()
		if wait.For(ctx, keptFor) {
			remove(StageName, &k.stage.mu, ticket)
		}
	}
}
