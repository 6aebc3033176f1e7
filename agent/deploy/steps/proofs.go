package steps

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
	"relevo.dev/relevo/agent/util/wait"
)

// withAPI repeats a check of the API on this board, which is the master. The master may change meanwhile, and the
// leader then gives the step to the next one.
func (t *task) withAPI(ctx context.Context, check func(*kube.Client) error) error {
	if c := t.Config.Candidate; c == nil || c.VIP == nil {
		return errors.New("the master is no candidate with a virtual IP")
	}
	return t.watchUnit(ctx, t.Config.Candidate.ControlPlane.Units[0]).until(ctx, func() error {
		c, err := openAPI(t.Config.Candidate.ControlPlane.DataDir, t.Config.Candidate.VIP.Port)
		if err != nil {
			return err
		}
		defer c.Close()
		return check(c)
	})
}

// awaitNode waits for a sign of life from the kubelet of a board. That its Node is Ready would say too much: with
// `flannel-backend: none` that takes a network which the person installs later.
func (t *task) awaitNode(ctx context.Context) error {
	var first *string
	return t.withAPI(ctx, func(c *kube.Client) error {
		renewed, err := c.NodeRenewed(ctx, t.Name)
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

func (t *task) awaitCopy(ctx context.Context) error {
	copying := time.Now()
	return t.Until(ctx, func() error {
		s, err := t.Status(ctx)
		i := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return st.Node == t.Config.Node })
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
			err = wait.Permanent(err)
		}
		return err
	})
}

// How long the pods of CoreDNS may take, with a pull of their image.
const dnsLimit = 3 * time.Minute

// doubleDNS makes two pods of k3s's one CoreDNS. Its manifest spreads them over hosts and names no number, so the
// number stays when the next master applies it again.
func (t *task) doubleDNS(ctx context.Context) error {
	if s := host.Look(ctx).Server; s != nil && slices.Contains(s.All("disable"), "coredns") {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, dnsLimit)
	defer cancel()
	err := t.withAPI(limited, func(c *kube.Client) error {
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
		t.Warn("CoreDNS does not run on two boards yet, so names could fail after a failover: `kubectl -n kube-system describe pods -l k8s-app=kube-dns` shows why (" + err.Error() + ")")
		return nil
	}
	return err
}

// takeOver makes this board the master by a switchover.
func (t *task) takeOver(ctx context.Context) error {
	return t.Switchover(ctx, t.Config.Node, "to start k3s "+t.Version+" there")
}

// How long the cluster may take to calm down after the last change, and how long a mere warning is waited for.
const (
	settleLimit  = 2 * time.Minute
	warningLimit = 15 * time.Second
)

// awaitStatus waits for the problems that pass, and tells the others.
func (t *task) awaitStatus(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, settleLimit)
	defer cancel()
	var s *api.Status
	begin := time.Now()
	err := t.Until(limited, func() error {
		now, err := t.Status(limited)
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
		t.Warn(strings.TrimSuffix(p.What+": "+p.Do, ": "))
	}
	return nil
}
