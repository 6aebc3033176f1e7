package steps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/spread"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// withAPI repeats a check of the API on this host, which is the master. The master may change meanwhile, and the
// leader then gives the step to the next one.
func (t *task) withAPI(ctx context.Context, check func(*kube.Client) error) error {
	if c := t.Config.Candidate; c == nil || c.VIP == nil {
		return errors.New("the master is not a candidate with a virtual IP")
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

// awaitNode waits for a sign of life from the kubelet of a host. That its Node is Ready would say too much: with
// `flannel-backend: none` that takes a network which the operator installs later.
func (t *task) awaitNode(ctx context.Context) error {
	var first *string
	return t.withAPI(ctx, func(c *kube.Client) error {
		renewed, err := c.NodeRenewed(ctx, t.Name)
		if err != nil {
			return err
		}
		if first == nil {
			first = &renewed
		}
		if renewed == *first {
			return errors.New("waiting for the kubelet; if this stays, `journalctl -u k3s-agent -u k3s` there shows why")
		}
		return nil
	})
}

// unreadyLimit is how long a standby that has its copy may stay unready. Then an operator has to correct something.
const unreadyLimit = 2 * time.Minute

// awaitReplica waits until this host is a ready standby.
func (t *task) awaitReplica(ctx context.Context) error {
	lastBehind := time.Now()
	return t.Until(ctx, func() error {
		s, err := t.Status(ctx)
		if err != nil || s.Role == api.RoleMaster {
			return err
		}
		i := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return st.Node == t.Config.Node })
		if i < 0 {
			return fmt.Errorf("%s is not listed as a standby yet", t.Config.Node)
		}
		standby := s.Standbys[i]
		if standby.Ready {
			return nil
		}
		if standby.LagSeconds == nil || *standby.LagSeconds > s.MaxLag {
			lastBehind = time.Now()
		}
		err = errors.New("the standby is not ready: " + standby.Why)
		if time.Since(lastBehind) > unreadyLimit {
			return wait.Permanent(err)
		}
		return err
	})
}

// spreadLimit is how long the pods of Traefik and CoreDNS may take, with a pull of their images.
const spreadLimit = 3 * time.Minute

// chooseSpread turns the spread on or off, and waits for the agent to carry that out. It does not wait for a Traefik
// that k3s has yet to install.
func (t *task) chooseSpread(ctx context.Context) error {
	if err := t.withAPI(ctx, func(c *kube.Client) error { return spread.Choose(ctx, c, !t.NoSpread) }); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, spreadLimit)
	defer cancel()
	err := t.withAPI(limited, func(c *kube.Client) error {
		state, err := spread.Read(limited, c)
		if err != nil || len(state.Pending()) == 0 {
			return err
		}
		return errors.New("waiting for the pods of " + strings.Join(state.Pending(), " and "))
	})
	if err != nil && ctx.Err() == nil {
		t.Warn("Traefik and CoreDNS are not in place yet: `kubectl -n kube-system get pods -o wide` and `sudo relevo doctor` on the master show why (" + err.Error() + ")")
		return nil
	}
	return err
}

// takeOver makes this host the master by a switchover.
func (t *task) takeOver(ctx context.Context) error {
	return t.Switchover(ctx, t.Config.Node, "to start k3s "+t.Version+" there")
}

// How long the cluster may take to calm down after the last change, and how long a mere warning is waited for.
const (
	settleLimit  = 2 * time.Minute
	warningLimit = 15 * time.Second
)

// awaitStatus waits for transient problems to end, and reports the others as warnings.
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
			if unready || time.Since(begin) < warningLimit || isTransient(p, now) {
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

// isTransient reports whether a problem is expected to end by itself after a deployment.
func isTransient(p api.Problem, s api.Status) bool {
	switch p.Code {
	case api.CodeMasterChanging, api.CodeBoardRestarts, api.CodeVoteSuspended:
		return true
	case api.CodeWritesUnprotected:
		return len(s.Standbys) > 0
	}
	canFailOver := (s.Quorum.Voters >= 3 || s.Failover.Pair != nil) && len(s.Standbys) > 0
	return strings.HasSuffix(string(p.Code), ".wait") || p.Severity == api.Critical && canFailOver && p.Code != api.CodeWorkloadsDown
}
