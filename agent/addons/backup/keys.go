package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// A backup has to outlive the host that has generated its key. So every member gossips a digest of the keys that it
// holds, and each candidate fetches and stores those that it lacks. It has all secrets of a backup anyway.

// keyFile returns the path of this host's own key.
func (k *Keeper) keyFile() string {
	if k.Cluster.Simulated {
		return filepath.Join(k.Cluster.Config.DataDir, filepath.Base(job.KeyFile))
	}
	return job.KeyFile
}

func (k *Keeper) ringFile() string { return job.RingFile(k.keyFile(), k.Cluster.Identity.ClusterID()) }

// readKeys returns this host's own key and those that it has fetched. An unreadable file does not hide the other.
func (k *Keeper) readKeys() (job.Keyring, error) {
	held := job.Keyring{}
	own, err := job.ReadKey(k.keyFile())
	if err == nil {
		held[own.Recipient().String()] = own
	} else if !errors.Is(err, fs.ErrNotExist) {
		k.Cluster.WarnOnce("cannot give the key for backups to the candidates", err)
	}
	return held, held.AddFile(k.ringFile())
}

// digestOf identifies a set of keys; "" = it is empty.
func digestOf(keys job.Keyring) string {
	if len(keys) == 0 {
		return ""
	}
	sum := sha256.Sum256([]byte(strings.Join(keys.Public(), " ")))
	return fmt.Sprintf("%x", sum[:6])
}

// shareKeys announces this host's keys, and on a candidate collects those of the others, until ctx ends.
func (k *Keeper) shareKeys(ctx context.Context) {
	var gossiped <-chan struct{}
	collects := k.Cluster.Config.Candidate != nil && !offKeySharing
	if collects {
		watch := k.Cluster.Pool.Watch()
		defer k.Cluster.Pool.Unwatch(watch)
		gossiped = watch
	}
	backoff := wait.Backoff{First: 2 * time.Second, Longest: 10 * time.Minute}
	var held job.Keyring        // nil = the files have to be read
	merged := map[string]bool{} // digests of sets that held includes
	for ctx.Err() == nil {
		var err error
		if held == nil {
			held, err = k.readKeys()
			clear(merged)
		}
		if err == nil && collects {
			err = k.collectKeys(ctx, held, merged)
		}
		k.Cluster.SetTag(cluster.TagBackupKeys, digestOf(held))
		var retry <-chan time.Time
		if err == nil {
			backoff.Reset()
		} else {
			k.Cluster.WarnOnce("this host may lack a key for the backups of another", err)
			held = nil
			retry = time.After(backoff.Next())
		}
		select {
		case <-ctx.Done():
		case <-retry:
		case <-gossiped:
		case <-k.noteReceived:
			held = nil
		}
	}
}

// collectKeys adds the keys of other members to held, once they are on this host's disk.
func (k *Keeper) collectKeys(ctx context.Context, held job.Keyring, merged map[string]bool) (failures error) {
	for _, member := range k.Cluster.KnownMembers() {
		digest := member.Tags[cluster.TagBackupKeys]
		if member.Status != gossip.Alive || member.Node == k.node || digest == "" || digest == digestOf(held) || merged[digest] {
			continue
		}
		var answer generatedKeys
		if err := k.Cluster.Ask(ctx, member.Node, PathGeneratedKeys, keysWanted{Except: held.Public()}, &answer); err != nil {
			failures = errors.Join(failures, fmt.Errorf("ask %s: %w", member.Node, err))
			continue
		}
		more := maps.Clone(held)
		more.Add(answer.Text)
		if len(more) > len(held) {
			if err := durable.Replace(k.ringFile(), []byte(more.Text()), 0o600); err != nil {
				return err
			}
			maps.Copy(held, more)
		}
		merged[digest] = true
	}
	return failures
}

type keysWanted struct {
	Except []string `json:"except"` // public keys
}

type generatedKeys struct {
	Text string `json:"text"` // see [job.Keyring.Text]
}

// handleGeneratedKeys answers a candidate. The audit has each key that leaves this host.
func (k *Keeper) handleGeneratedKeys(ctx context.Context, from string, in keysWanted) (out generatedKeys, err error) {
	if err := k.Cluster.RequireEnrolled(ctx, from); err != nil {
		return out, err
	}
	if member, _ := k.Cluster.Member(from); member.Tags[cluster.TagCandidate] == "" {
		return out, fmt.Errorf("%s is no candidate", from)
	}
	held, err := k.readKeys()
	if err != nil {
		return out, err
	}
	out.Text = held.Text(in.Except...)
	if out.Text != "" {
		k.Audit.RecordForwarded(from, "relevo", "backup key copy", "", "", nil)
	}
	return out, nil
}
