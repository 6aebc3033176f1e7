package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
)

// sourceHosts lists the hosts to ask for the data: the master is the last.
func (k *Keeper) sourceHosts(ctx context.Context, _ url.Values) ([]string, error) {
	nodes, master, err := k.candidates(ctx)
	if master != "" {
		nodes = append(nodes, master)
	}
	return nodes, err
}

func (k *Keeper) checkFitForBackup() error {
	pos, phase := k.Host.Follower.Position(), k.Cluster.Phase()
	switch {
	case phase == lease.Master:
		return nil
	case phase != lease.Standby:
		return fmt.Errorf("it is %s", phase)
	case pos.Err != "":
		return errors.New("its replica is not ready: " + pos.Err)
	case !pos.Complete || pos.Term < k.Cluster.Term.Load() || pos.FreshAt == 0 || k.Cluster.Clock()-pos.FreshAt > k.Cluster.Live.Load().MaxLag:
		return errors.New("its replica is behind")
	}
	return nil
}

func (k *Keeper) streamArchive(ctx context.Context, q url.Values, _ io.Reader) (func(io.Writer) error, error) {
	if err := k.checkFitForBackup(); err != nil {
		return nil, err
	}
	if !k.sendingArchive.TryLock() {
		return nil, errors.New("it gives another backup at the moment")
	}
	own := k.Cluster.Phase() == lease.Master
	ctx, stop := k.whilePhaseLasts(ctx)
	c, err := k.gatherContents(ctx, own, q.Get(api.ParamBy)) // before the answer begins, so that the next host is asked
	if err != nil {
		stop()
		k.sendingArchive.Unlock()
		return nil, err
	}
	c.Applications = q[api.ParamApp]
	return func(w io.Writer) error {
		defer k.sendingArchive.Unlock()
		defer stop()
		err := k.Host.Saver.Image(ctx, own, func(image revlog.Image) error {
			c.At, c.Term, c.Revision, c.DatastoreBytes = k.Cluster.Now().UTC().Truncate(time.Second), image.Notes.Term, image.Head, image.Size
			c.Objects = countUserObjects(image.Keys)
			return archive.Write(w, c, image.File)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", k.node, cmp.Or(context.Cause(ctx), err))
		}
		return nil
	}, nil
}

// countUserObjects tells an emptied cluster from a full one; nil = not known. The size of a datastore cannot: deleted
// objects stay in its free pages. Pods and events come and go by themselves, so they do not count.
func countUserObjects(keys []string) *int64 {
	if keys == nil {
		return nil
	}
	var count int64
	for _, key := range keys {
		resource, name, _ := strings.Cut(strings.TrimPrefix(key, "/registry/"), "/")
		if strings.HasPrefix(name, "kube-") || strings.HasSuffix(name, "/kube-root-ca.crt") {
			continue
		}
		switch resource {
		case "deployments", "statefulsets", "daemonsets", "cronjobs", "persistentvolumeclaims", "configmaps", "secrets":
			count++
		}
	}
	return &count
}

// gatherContents gathers all of a backup but its database.
func (k *Keeper) gatherContents(ctx context.Context, own bool, by string) (archive.Contents, error) {
	cfg := k.Cluster.Live.Load()
	cp := cfg.Candidate.ControlPlane
	c := archive.Contents{Files: map[string][]byte{archive.ConfigFile: k.configText()},
		Cluster: k.Cluster.Identity.Cluster(), ClusterID: k.Cluster.Identity.ClusterID(), Relevo: k.Cluster.Version,
		Kind: string(cp.Kind), Datastore: string(cp.Datastore.Kind), Node: k.node, KubernetesNode: k.Cluster.KubernetesNode()}
	identity, err := k.Host.Saver.Identity(own)
	if err != nil {
		return c, err
	}
	c.Files[archive.IdentityList] = identity.Manifest
	c.Put(archive.IdentityDir, identity.Files)
	settings, err := k.Host.Saver.Settings(ctx)
	if err != nil {
		return c, err
	}
	c.Version, c.Address, c.Programs, c.Links = settings.Version, settings.Address, settings.Programs, settings.Links
	c.Put(archive.SettingsDir, settings.Files)
	keys, err := k.clusterKeys(ctx, by)
	if err != nil {
		return c, err
	}
	c.Files[archive.CACertFile], c.Files[archive.CAKeyFile], c.Files[archive.GossipFile] = keys.CACert, keys.CAKey, keys.Gossip
	for _, name := range archive.Books {
		if book, err := durable.ReadBounded(filepath.Join(cfg.DataDir, filepath.Base(name)), 2<<20); err == nil {
			c.Files[name] = book
		}
	}
	state := State{Addresses: map[string]string{}}
	for _, m := range k.Cluster.KnownMembers() {
		state.Addresses[m.Node] = m.Addr
		if m.Tags[cluster.TagCandidate] != "" || m.Tags[cluster.TagVersion] == "" { // of a member that is off nothing may be known
			state.Candidates = append(state.Candidates, m.Node)
		}
	}
	if state.Saved, err = k.Cluster.Quorum.Save(); err != nil {
		return c, err
	}
	c.Files[archive.StateFile], err = json.MarshalIndent(state, "", " ")
	return c, err
}

// State is the content of [archive.StateFile].
type State struct {
	quorum.Saved
	Candidates []string          `json:"candidates"` // members that may be able to run a control plane
	Addresses  map[string]string `json:"addresses"`  // of the members
}

// configText returns this host's relevo.yaml with its comments and the values of its drop-ins, or else the settings that are in force.
func (k *Keeper) configText() []byte {
	live := k.Cluster.Live.Load()
	var text []byte
	files, err := config.ReadFiles(k.ConfigPath)
	if err == nil {
		text, err = files.Merged()
	}
	if err == nil {
		text, err = config.SpellOut(text, k.ConfigPath, live)
	}
	if err != nil {
		return []byte(live.YAML())
	}
	return text
}

// clusterKeys returns the keys of the cluster. A candidate lacks them for seconds after its promotion, and beside voters of release 9.
func (k *Keeper) clusterKeys(ctx context.Context, by string) (keys peer.Keys, err error) {
	if keys, err = peer.ReadKeys(k.Cluster.Config.Peer.PKIDir, k.Cluster.Config.Gossip.KeyFile); err == nil {
		return keys, nil
	}
	for _, node := range k.Cluster.Signers(false) {
		if err = k.Cluster.Ask(ctx, node, PathKeys, keysRequest{by}, &keys); err == nil {
			return keys, nil
		}
	}
	return keys, fmt.Errorf("no server gives the key of the cluster's CA: %w", err)
}

type keysRequest struct {
	By string `json:"by"`
}

func (k *Keeper) handleClusterKeys(ctx context.Context, from string, in keysRequest) (keys peer.Keys, err error) {
	if err = k.Cluster.RequireEnrolled(ctx, from); err == nil && !k.Cluster.InRaft(from) {
		err = fmt.Errorf("%s is no candidate", from)
	}
	if err == nil {
		keys, err = peer.ReadKeys(k.Cluster.Config.Peer.PKIDir, k.Cluster.Config.Gossip.KeyFile)
	}
	k.Audit.RecordForwarded(from, sanitize.Line(in.By, 128), "backup keys", "", "", err)
	return keys, err
}
