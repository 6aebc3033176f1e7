// Package steps has the root steps of `relevo vip set`. Each is idempotent.
package steps

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	deploysteps "relevo.dev/relevo/agent/addons/maintenance/deploy/steps"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/renumber"
	"relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/kube/kubeconfig"
)

// network is how the steps see the LAN. Tests replace it.
type network struct {
	survey func(ifname string) (detect.Network, error)
	has    func(netip.Addr) (bool, error)
	whoHas func(ctx context.Context, ifname string, ip netip.Addr) (string, error)
}

// task is one run of a step.
type task struct {
	deploysteps.K3s
	plan.Args
	network
}

// List returns the steps by name.
func List(open step.Opener) map[string]step.Step {
	return network{host.SurveyNetwork, host.HasAddress, host.WhoHas}.list(open)
}

func (n network) list(open step.Opener) map[string]step.Step {
	define := func(limit time.Duration, readOnly bool, do func(*task, context.Context) (any, error)) step.Step {
		return step.Step{Question: readOnly, Limit: limit, Do: func(ctx context.Context, raw json.RawMessage, r *step.Report) (any, error) {
			var args plan.Args
			if err := step.Decode(raw, &args); err != nil {
				return nil, err
			}
			return open(r, func(h *step.Host) (any, error) { return do(&task{deploysteps.K3s{Host: h}, args, n}, ctx) })
		}}
	}
	change := func(limit time.Duration, do func(*task, context.Context) error) step.Step {
		return define(limit, false, func(t *task, ctx context.Context) (any, error) { return nil, do(t, ctx) })
	}
	return map[string]step.Step{
		plan.AskFacts: define(step.Query, true, func(t *task, ctx context.Context) (any, error) { return t.facts(ctx) }),
		plan.Defer:    change(step.Quick, (*task).deferMove),
		plan.Write:    change(step.Quick, (*task).writeAddress),
		plan.Restart:  change(step.Slow, (*task).restartAgent),
		plan.Serve:    change(step.Slow, (*task).awaitAPI),
		plan.Kubelet:  change(step.Slow, (*task).restartKubelet),
		plan.Finish:   change(step.Quick, (*task).finish),
	}
}

func (t *task) deferMove(ctx context.Context) error {
	m, err := renumber.ReadMarker(t.Config.DataDir)
	if err != nil {
		return err
	}
	all, err := t.Agent.Members(ctx)
	if err != nil {
		return err
	}
	m.Next = plan.Deferred{Address: t.Address, By: t.By}
	for _, member := range all.Members {
		if member.Node == t.Config.Node {
			m.Next.Own, _, _ = strings.Cut(member.Address, ":")
		}
	}
	return renumber.SaveMarker(t.Config.DataDir, m)
}

// restartAgent parks a master first. The old agent then releases the old address, and the new one starts the control
// plane with its new settings, in the same term.
func (t *task) restartAgent(ctx context.Context) error {
	if _, err := t.AwaitQuorum(ctx); err != nil {
		return err
	}
	err := t.Until(ctx, func() error {
		response, err := t.Agent.Stream(ctx, api.PathVIPPark, url.Values{api.ParamNode: {t.Config.Node}}, nil)
		if err != nil {
			return err
		}
		defer response.Close()
		_, err = io.Copy(io.Discard, response)
		return err
	})
	if err != nil {
		return err
	}
	if err := t.Systemctl(ctx, "restart", host.Unit); err != nil {
		return err
	}
	_, err = t.AwaitQuorum(ctx)
	return err
}

func (t *task) awaitAPI(ctx context.Context) error {
	return t.Until(ctx, func() error {
		s, err := t.Status(ctx)
		if err != nil {
			return err
		}
		m := s.Master
		if m == nil || m.State != api.MasterServes || !m.HasWorkingAPI() && m.APIFault.Code != api.APIUnchecked {
			return errors.New(s.Headline() + "; if this stays, `relevo status` shows why")
		}
		if s.VIP == nil || s.VIP.Missing || !strings.HasPrefix(s.VIP.Address, t.Address.String()+"/") {
			return fmt.Errorf("the master %s does not have %s; if it was left out, stop this job and run the command again", m.Node, t.Address)
		}
		return nil
	})
}

// restartKubelet leaves a stopped unit alone, such as the master's k3s agent.
func (t *task) restartKubelet(ctx context.Context) error {
	found := t.Detect(ctx)
	unit := t.kubeletUnit(found)
	if unit == kubeadm.KubeletUnit {
		return t.Systemctl(ctx, "try-restart", unit)
	}
	if err := t.readdressNode(ctx, found); err != nil {
		return err
	}
	if unit == "" || t.isStopped(ctx, unit) {
		return nil
	}
	return t.RestartUnit(ctx, unit)
}

// readdressNode corrects the address in the status of a k3s Node. k3s's cloud controller does that only every five
// minutes, and until then its network policy controller makes k3s exit at each start.
func (t *task) readdressNode(ctx context.Context, found detect.Found) error {
	req := api.NodeRequest{Name: t.k3sNode(ctx, found)}
	if req.Name == "" {
		return nil
	}
	node, err := t.Node(ctx, req)
	if err != nil || !node.Address.IsValid() {
		return err
	}
	if has, err := t.has(node.Address); err != nil || has {
		return err
	}
	lan, err := t.survey(t.Config.Interface)
	if err != nil {
		return err
	}
	req.Address = lan.Own.Addr()
	for _, text := range found.Agent.All("node-ip") {
		if a, err := netip.ParseAddr(text); err == nil && a.Is4() {
			req.Address = a
		}
	}
	_, err = t.Node(ctx, req)
	return err
}

func (t *task) isStopped(ctx context.Context, unit string) bool {
	state, err := t.Systemd.State(ctx, unit)
	return err == nil && state.Down()
}

// finish keeps the former addresses only while a host may still need them. Another device may get one later.
func (t *task) finish(context.Context) error {
	for _, owner := range kubeconfig.Owners(t.By) {
		path := filepath.Join(t.Root, owner.Home, ".kube", "config")
		err := owner.Do(func() error { return t.repairKubeconfig(path) })
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, kubeconfig.ErrOtherClusters) {
			t.Warn(fmt.Sprintf("%s on %s was not changed: %v; write %s there yourself", path, t.Config.Node, err, t.Address))
		}
	}
	var m plan.Marker
	if len(t.Skipped) > 0 && len(t.Former) > 0 {
		m = plan.Marker{Address: t.Address, Former: t.Former, Skipped: t.Skipped}
	}
	return renumber.SaveMarker(t.Config.DataDir, m)
}

func (t *task) repairKubeconfig(path string) error {
	repair, err := kubeconfig.PlanMove(path, t.CA, func(server string) string { return string(t.vipReplacements().Apply([]byte(server))) })
	if err != nil || len(repair.Replaced) == 0 {
		return err
	}
	_, err = repair.Apply()
	return err
}
