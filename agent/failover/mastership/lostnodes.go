package mastership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// readLostNodes loads into s.lostNodes the hosts whose Node objects are marked as lost. A promotion marks the
// Node of the old master.
func (s *Supervisor) readLostNodes(ctx context.Context) {
	if s.host.Kubernetes == nil || ctx.Err() != nil {
		return
	}
	lost, err := s.host.Kubernetes.LostHosts(ctx)
	if err != nil {
		s.log.Warn("the nodes of lost masters are not known: their marks stay until the next start of this agent", "err", err)
	}
	s.lostNodes.Store(&lost)
}

// MarkLost carries out `relevo lost`: it marks a host as off because an operator says so.
func (s *Supervisor) MarkLost(ctx context.Context, request api.Order, done api.Done) (api.Done, error) {
	already, err := s.markOff(ctx, request.To, "off, says "+request.By)
	if errors.Is(err, host.ErrNoNodes) {
		done.Unchanged = true
		done.Text = request.To + " has no pods to move, since " + err.Error()
		return done, nil
	}
	if err != nil {
		return done, err
	}
	done.Unchanged = already
	done.Text = request.To + " counts as off until it answers again. Its pods start on other hosts, and its applications " +
		"and protected volumes from their copies, unless they cannot run there: `relevo workloads` shows them"
	return done, nil
}

// SwitchOff has the fence device switch a silent host off, and marks it as `relevo lost` does.
func (s *Supervisor) SwitchOff(ctx context.Context, host string) error {
	if s.cluster.Phase() != lease.Master {
		return errors.New("this host is not the master any more")
	}
	if err := s.callFenceDevice(ctx, host, s.cluster.Term.Load()); err != nil {
		return err
	}
	_, err := s.markOff(ctx, host, "off, says the fence device")
	return err
}

// gossipFailureLimit is how long gossip may take to give up a host whose plug was just pulled.
const gossipFailureLimit = 20 * time.Second

// markOff marks the Node object of host as off, so that its pods start elsewhere. While gossip still counts the host
// as alive, markOff waits for gossip to give it up, and refuses if its agent answers or that takes too long.
func (s *Supervisor) markOff(ctx context.Context, host, why string) (already bool, err error) {
	if s.host == nil || s.host.Kubernetes == nil || s.cluster.Phase() != lease.Master {
		return false, errors.New("the master does not serve at this moment: try again when `relevo status` shows one")
	}
	member, _ := s.cluster.Member(host)
	begin := time.Now()
	for member.Status == gossip.Alive {
		isOn := host == s.node || s.cluster.Ask(ctx, host, cluster.PathSummary, cluster.Empty{}, nil) == nil
		if isOn || time.Since(begin) > gossipFailureLimit || !wait.For(ctx, time.Second/4) {
			return false, stillOnError(host, member)
		}
		member, _ = s.cluster.Member(host)
	}
	s.lostNodesMu.Lock()
	defer s.lostNodesMu.Unlock()
	if already, err = s.host.Kubernetes.MarkOutOfService(ctx, host, member.Addr, sanitize.Line(why, maxReasonBytes)); err != nil {
		return false, err
	}
	s.readLostNodes(ctx)
	wait.Wake(s.marked)
	return already, nil
}

// stillOnError explains why a host that gossip counts as alive is not marked as off.
func stillOnError(host string, member gossip.Member) error {
	if cluster.DiskFailed(member) {
		return fmt.Errorf("the disk of %[1]s has failed, but its pods may still run: cut the power of %[1]s, then `sudo relevo lost %[1]s`", host)
	}
	return fmt.Errorf("%s is on, since its agent answers: `sudo relevo app move NAME` moves an application without loss, "+
		"and `sudo relevo volume move NAMESPACE` volumes", host)
}

// Marked returns a channel that delivers after a host was marked as off.
func (s *Supervisor) Marked() <-chan struct{} { return s.marked }

// unmarkReturned removes the marks of hosts that are back.
func (s *Supervisor) unmarkReturned(ctx context.Context) {
	if !s.lostNodesMu.TryLock() { // the next round does it
		return
	}
	defer s.lostNodesMu.Unlock()
	lost := s.lostNodes.Load()
	if lost == nil || len(*lost) == 0 {
		return
	}
	stillLost := slices.DeleteFunc(slices.Clone(*lost), func(host string) bool {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		if !s.isBack(ctx, host) {
			return false
		}
		if err := s.host.Kubernetes.UnmarkLost(ctx, host); err != nil {
			s.log.Warn("the mark of a lost host is not removed yet", "node", host, "err", err)
			return false
		}
		s.log.Info("a lost host is back: its Node object is not marked any more", "node", host)
		return true
	})
	s.lostNodes.Store(&stillLost)
}

// isBack reports whether a marked host is on again. A candidate must also know that it is not the master.
func (s *Supervisor) isBack(ctx context.Context, host string) bool {
	m, member := s.cluster.Member(host)
	switch {
	case m.Tags[cluster.TagCandidate] != "":
		return s.isStandby(ctx, host)
	case member:
		return m.Status == gossip.Alive
	}
	return !s.cluster.InRaft(host) && s.host.Kubernetes.LostHostAnswers(ctx, host) // a Node without an agent
}

// isStandby reports whether another host knows the present term and says that it is a standby.
func (s *Supervisor) isStandby(ctx context.Context, host string) bool {
	m, ok := s.cluster.Member(host)
	if !ok || m.Status != gossip.Alive || m.Tags[cluster.TagTerm] != strconv.FormatUint(s.cluster.Term.Load(), 10) {
		return false
	}
	var summary struct {
		Phase string `json:"phase"`
	}
	err := s.cluster.Port.PostJSON(ctx, host, cluster.PathSummary, cluster.Empty{}, &summary)
	return err == nil && summary.Phase == lease.Standby.String()
}
