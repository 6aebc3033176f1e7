// Package steps has the root steps of `relevo update`, `reboot` and `upgrade k3s`.
//
// Every step is idempotent: the leader sends it again after a reboot or a power cut.
package steps

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	deployplan "relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	deploysteps "relevo.dev/relevo/agent/addons/maintenance/deploy/steps"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/update"
	"relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/health"
)

// List returns the steps by name.
func List(open step.Opener) map[string]step.Step {
	inTurn := func(limit time.Duration, do func(*task, context.Context) error) step.Step {
		return define(open, limit, false, func(t *task, ctx context.Context) (any, error) { return nil, t.withMarker(ctx, do) })
	}
	return map[string]step.Step{
		plan.AskFacts: define(open, step.Query, true, func(t *task, ctx context.Context) (any, error) { return t.facts(ctx), nil }),
		plan.Backup:   define(open, step.Transfer, true, func(t *task, ctx context.Context) (any, error) { return nil, t.backUp(ctx) }),
		plan.Rehearse: define(open, step.Slow, false, func(t *task, ctx context.Context) (any, error) { return nil, t.rehearseK3s(ctx) }),

		plan.Fetch:   inTurn(step.Transfer, (*task).fetchPackages),
		plan.Install: inTurn(step.Transfer, (*task).installPackages),
		plan.Reboot:  inTurn(step.Transfer, (*task).reboot),
		plan.Renew:   inTurn(2*step.Slow, (*task).renewCertificates),
		plan.Check:   inTurn(2*step.Slow, (*task).finishTurn),
		plan.Replace: inTurn(2*step.Slow, (*task).replaceK3s),
		plan.Restart: inTurn(step.Slow, (*task).restartK3s),
	}
}

// task is one run of a step.
type task struct {
	deploysteps.K3s
	plan.Args
	marker update.Marker // see withMarker
}

func define(open step.Opener, limit time.Duration, readOnly bool, do func(*task, context.Context) (any, error)) step.Step {
	return step.Step{Question: readOnly, Limit: limit, Do: func(ctx context.Context, raw json.RawMessage, r *step.Report) (any, error) {
		var args plan.Args
		if err := step.Decode(raw, &args); err != nil {
			return nil, err
		}
		return open(r, func(h *step.Host) (any, error) { return do(&task{Host: h, Args: args}, ctx) })
	}}
}

// withMarker runs a step of a turn with the marker loaded, and saves the marker with the step's failure for `relevo status`.
func (t *task) withMarker(ctx context.Context, do func(*task, context.Context) error) (err error) {
	t.marker, err = update.ReadMarker(t.Config.DataDir)
	if err != nil {
		return err
	}
	t.marker.Failure, t.marker.Retry = "", ""
	err = do(t, ctx)
	if err == nil {
		return t.saveMarker()
	}
	if !errors.Is(ctx.Err(), context.Canceled) { // a stop or a shutdown is not a failure
		t.marker.Failure = err.Error()
		if t.Force && len(t.marker.Packages) == 0 {
			t.marker.Retry = "reboot " + t.Config.Node
		}
	}
	_ = t.saveMarker() // the job records the failure, too
	return err
}

func (t *task) saveMarker() error { return t.marker.Save(t.Config.DataDir) }

// reportSkipped reports what the update leaves out, in the job and in a field of [update.Skipped].
func (t *task) reportSkipped(field *string, reason string) {
	t.Warn(t.Config.Node + ": " + reason)
	*field = reason
}

func (t *task) facts(ctx context.Context) plan.Facts {
	marker, _ := update.ReadMarker(t.Config.DataDir) // withMarker reports this error later
	f := plan.Facts{
		Reboot: step.Exists(t.Root + update.RebootRequired), Unfinished: marker.Baseline != nil,
		Name:      cmp.Or(t.Config.Kubernetes.Node, t.Config.Node),
		Machine:   health.Machine(),
		Kubeadm:   t.Config.Candidate != nil && t.Config.Candidate.ControlPlane.Kind == config.KindKubeadm,
		Upgrading: marker.OldK3s != "",
		Spares:    true,
		BacksUp:   t.Config.Backup.Folder != "",
	}
	var k3s deployplan.Facts
	t.Describe(ctx, &k3s)
	if k3s.ServerUnit || k3s.AgentUnit {
		f.K3s = k3s.Version
		f.Name = k3s.Name
		f.Expiry = firstExpiry(k3s.DataDir, k3s.API != nil)
	}
	if t.Packages {
		t.describePackages(ctx, &f)
	}
	return f
}
