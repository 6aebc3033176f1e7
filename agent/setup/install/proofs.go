package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/kube"
)

// withAPI repeats a check of the API on this board, which is the master. The master may change meanwhile, and the
// leader then gives the step to the next one.
func (b *board) withAPI(ctx context.Context, check func(*kube.Client) error) error {
	if c := b.cfg.Candidate; c == nil || c.VIP == nil {
		return errors.New("the master is no candidate with a virtual IP")
	}
	return b.watchUnit(ctx, b.cfg.Candidate.ControlPlane.Units[0]).until(ctx, func() error {
		c, err := openAPI(b.cfg.Candidate.ControlPlane.DataDir, b.cfg.Candidate.VIP.Port)
		if err != nil {
			return err
		}
		defer c.Close()
		return check(c)
	})
}

// awaitNode waits for a sign of life from the kubelet of a board. That its Node is Ready would say too much: with
// `flannel-backend: none` that takes a network which the person installs later.
func (b *board) awaitNode(ctx context.Context) error {
	var first *string
	return b.withAPI(ctx, func(c *kube.Client) error {
		renewed, err := c.NodeRenewed(ctx, b.Name)
		if err == nil && first == nil {
			first = &renewed
		}
		if err == nil && renewed == *first {
			err = errors.New("waiting for its kubelet; if this stays, `journalctl -u k3s-agent -u k3s` there shows why")
		}
		return err
	})
}

// unreadyLimit is how long a standby that has its copy may stay unready. Then a person has to correct something.
const unreadyLimit = 2 * time.Minute

func (b *board) awaitCopy(ctx context.Context) error {
	copying := time.Now()
	return b.until(ctx, func() error {
		s, err := b.status(ctx)
		i := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return st.Node == b.cfg.Node })
		switch {
		case err != nil || s.Role == api.RoleMaster:
			return err
		case i < 0:
			return errors.New("it is not listed as a standby yet")
		case s.Standbys[i].Ready:
			return nil
		case s.Standbys[i].LagSeconds == nil || *s.Standbys[i].LagSeconds > s.MaxLag:
			copying = time.Now()
		}
		if err = errors.New("it is not ready: " + s.Standbys[i].Why); time.Since(copying) > unreadyLimit {
			err = fatal{err}
		}
		return err
	})
}

// How long the pods of CoreDNS may take, with a pull of their image.
const dnsLimit = 3 * time.Minute

// doubleDNS makes two pods of k3s's one CoreDNS. Its manifest spreads them over hosts and names no number, so the
// number stays when the next master applies it again.
func (b *board) doubleDNS(ctx context.Context) error {
	if s := host.Look(ctx).Server; s != nil && slices.Contains(s.All("disable"), "coredns") {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, dnsLimit)
	defer cancel()
	err := b.withAPI(limited, func(c *kube.Client) error {
		replicas, err := c.DNSReplicas(limited)
		switch {
		case err != nil:
			return err
		case replicas == 0:
			return errors.New("waiting for the Deployment coredns")
		case replicas == 1:
			return cmp.Or(c.ScaleDNS(limited, 2), errors.New("a second pod of CoreDNS starts"))
		}
		pods, _, err := c.DNSPods(limited)
		if err == nil && !slices.ContainsFunc(pods, func(p kube.DNSPod) bool { return p.Node != pods[0].Node }) {
			err = fmt.Errorf("waiting for CoreDNS on two boards; pods that are ready: %d", len(pods))
		}
		return err
	})
	if err != nil && ctx.Err() == nil {
		b.Warn("CoreDNS does not run on two boards yet, so names could fail after a failover: `kubectl -n kube-system describe pods -l k8s-app=kube-dns` shows why (" + err.Error() + ")")
		return nil
	}
	return err
}

// takeOver makes this board the master by a switchover.
func (b *board) takeOver(ctx context.Context) error {
	return b.switchover(ctx, b.cfg.Node, "to start k3s "+b.Version+" there")
}

// switchover makes a board the master; "" = any but this one.
func (b *board) switchover(ctx context.Context, to, why string) error {
	order := api.Order{Verb: api.VerbSwitchover, To: to, By: b.By, Why: why}
	var after uint64 // the term before the switchover; 0 = it has not begun
	return b.within(ctx, slow, func() error {
		s, err := b.status(ctx)
		switch m := s.Master; {
		case err != nil:
			return err
		case m == nil || m.State != api.MasterServes || m.API != "ok" && !strings.HasPrefix(m.API, "not checked") || m.Term == after:
			return errors.New("the master changes")
		case m.Node == to || to == "" && m.Node != b.cfg.Node:
			return nil
		case after > 0:
			return fatal{fmt.Errorf("the switchover has failed, and %s is the master: `relevo history` shows why", m.Node)}
		}
		order.DryRun = true
		done, err := b.agent.Do(ctx, order)
		if err == nil && done.Plan != nil && !done.Plan.Possible {
			err = errors.New("a switchover is not possible yet: " + strings.Join(done.Plan.Wrong(), "; "))
		}
		if order.DryRun = false; err == nil {
			done, err = b.agent.Do(ctx, order)
		}
		if err == nil {
			after, err = done.Term, errors.New("the master changes")
		}
		return err
	})
}

// How long the cluster may take to calm down after the last change, and how long a mere warning is waited for.
const (
	settleLimit  = 2 * time.Minute
	warningLimit = 15 * time.Second
)

// awaitStatus waits for the problems that pass, and tells the others.
func (b *board) awaitStatus(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, settleLimit)
	defer cancel()
	var s *api.Status
	begin := time.Now()
	err := b.until(limited, func() error {
		now, err := b.status(limited)
		if err != nil {
			return err
		}
		s = &now
		unready := slices.ContainsFunc(s.Standbys, func(st api.Standby) bool { return !st.Ready })
		for _, p := range s.Problems {
			if unready || time.Since(begin) < warningLimit || strings.HasPrefix(p.Do, "wait") || p.Severity == api.Critical && s.Quorum.Voters >= 3 && len(s.Standbys) > 0 {
				return errors.New(p.What)
			}
		}
		return nil
	})
	if s == nil || ctx.Err() != nil {
		return err
	}
	for _, p := range s.Problems {
		b.Warn(strings.TrimSuffix(p.What+": "+p.Do, ": "))
	}
	return nil
}
