package trust

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// The gossip key is changed in three steps. The voters agree on each, and the arbiter takes it only when
// every member that is alive has followed the one before: first members can read the new key, then they
// also encrypt with it, then the old key is dropped. So any two members understand each other at every
// moment. A member that was away gets the keys over the peer port, with its certificate.
//
// The key is changed after each removal. If a member is removed during a change, it knows the new key,
// too: then another new key takes its place.

const gossipKeySize = 32 // bytes

// useGossipKeys makes this host use the gossip keys from the roster, and stores them.
func (r *Registrar) useGossipKeys(g quorum.GossipKeys) error {
	if len(g.Keys) == 0 {
		return nil
	}
	now, err := peer.ReadGossipKeys(r.cluster.Config.Gossip.KeyFile)
	if err == nil && slices.EqualFunc(now, g.Keys, bytes.Equal) {
		return nil
	}
	if err := r.cluster.Pool.SetKeys(g.Keys); err != nil {
		return err
	}
	r.log.Info("this host uses other gossip keys now", "keys", len(g.Keys), "stage", g.Stage)
	return peer.WriteGossipKeys(r.cluster.Config.Gossip.KeyFile, g.Keys)
}

// proposeGossipKey takes the first step with a new gossip key: members can read it from now on.
func (r *Registrar) proposeGossipKey(ctx context.Context) error {
	g := r.cluster.Quorum.State().Trust.Gossip
	now := g.Keys
	if len(now) == 0 {
		var err error
		if now, err = peer.ReadGossipKeys(r.cluster.Config.Gossip.KeyFile); err != nil {
			return err
		}
	}
	fresh := make([]byte, gossipKeySize)
	rand.Read(fresh) // never fails: the runtime ends the program first
	keys := [][]byte{now[0], fresh}
	switch g.Stage {
	case 1: // no member encrypts with now[1] yet, so it can go
		keys = append(keys, now[2:]...)
	case 2: // some members may still encrypt with now[1]
		keys = append(keys, now[1:]...)
	}
	return r.cluster.Quorum.Apply(ctx, quorum.SetGossipKeys(g.Stage, quorum.GossipKeys{Keys: keys, Stage: 1}))
}

// rotateGossipKey takes the next step of a rotation, on the arbiter, if all members have followed. It
// also begins the rotation after a removal.
func (r *Registrar) rotateGossipKey(ctx context.Context) {
	t := r.cluster.Quorum.State().Trust
	if !r.cluster.Quorum.IsLeader() {
		return
	}
	if t.Gossip.Known {
		if err := r.proposeGossipKey(ctx); err != nil {
			r.cluster.WarnOnce("the gossip key could not be changed after a removal", err)
		}
		return
	}
	if t.Gossip.Stage == 0 || len(r.behind(ctx, t.Version)) > 0 {
		return
	}
	k := t.Gossip.Keys
	next := quorum.GossipKeys{Keys: [][]byte{k[1], k[0]}, Stage: 2}
	if t.Gossip.Stage == 2 {
		next = quorum.GossipKeys{Keys: k[:1]}
	}
	switch err := r.cluster.Quorum.Apply(ctx, quorum.SetGossipKeys(t.Gossip.Stage, next)); {
	case err != nil:
		r.cluster.WarnOnce("the rotation of the gossip key does not go on", err)
	case next.Stage == 0:
		r.log.Warn("the gossip key was changed: the old one does not work any more")
		r.timeline.Note("changed the gossip key")
	}
}

// gossipKeyProgress returns the present step of the rotation, and the members that have not followed.
func (r *Registrar) gossipKeyProgress() string {
	t := r.cluster.Quorum.State().Trust
	step := map[int]string{1: "members can read the new one", 2: "members encrypt with the new one"}[t.Gossip.Stage]
	ctx, cancel := context.WithTimeout(context.Background(), progressLimit)
	defer cancel()
	return step + "; still to follow: " + cmp.Or(strings.Join(r.behind(ctx, t.Version), ", "), nobodyBehind)
}
