// Package steps has the root steps of `relevo deploy`.
//
// Each step looks first and changes only what is missing, so it may be repeated, also after a power cut in its middle.
// Its arguments come from another member. They are checked here, and none is a command or a path to run.
package steps

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/deploy"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
)

// List returns the steps by name.
func List(open step.Opener) map[string]step.Step {
	change := func(limit time.Duration, do action) step.Step { return define(open, limit, false, do.run) }
	verify := func(limit time.Duration, do action) step.Step { return define(open, limit, true, do.run) }
	return map[string]step.Step{
		plan.AskFacts:   define(open, step.Query, true, func(t *task, ctx context.Context) (any, error) { return t.facts(ctx) }),
		plan.AskRelease: define(open, step.Query, true, func(t *task, ctx context.Context) (any, error) { return t.findRelease(ctx) }),
		plan.AskAddress: define(open, step.Query, true, func(t *task, ctx context.Context) (any, error) { return t.freeAddress(ctx) }),

		plan.Download:   change(step.Transfer, (*task).download),
		plan.Fetch:      change(step.Transfer, (*task).fetch),
		plan.Promote:    change(step.Quick, (*task).promote),
		plan.Reclaim:    change(step.Quick, (*task).reclaimNode),
		plan.Begin:      change(step.Quick, (*task).writeMarker),
		plan.Cgroup:     change(step.Slow, (*task).enableMemoryCgroup),
		plan.Program:    change(step.Slow, (*task).installBinary),
		plan.Units:      change(step.Quick, (*task).writeUnits),
		plan.Start:      change(step.Slow, (*task).startServer),
		plan.Candidate:  change(step.Slow, (*task).becomeCandidate),
		plan.Advertise:  change(step.Slow, (*task).restartForVIP),
		plan.Join:       change(step.Slow, (*task).join),
		plan.Node:       verify(2*step.Quick, (*task).awaitNode),
		plan.Copy:       verify(step.Slow, (*task).awaitReplica),
		plan.Spread:     change(2*step.Quick, (*task).chooseSpread),
		plan.Switchover: change(step.Slow, (*task).takeOver),
		plan.Finish:     change(step.Quick, (*task).finish),
		plan.EndToken:   change(step.Quick, (*task).endSetupTokens),
		plan.Status:     verify(step.Quick, (*task).awaitStatus),

		plan.Resign:     change(step.Slow, (*task).resignCandidacy),
		plan.Uninstall:  change(step.Slow, (*task).uninstall),
		plan.DeleteNode: change(step.Quick, (*task).deleteNode),
		plan.Forget:     change(step.Quick, (*task).forget),
	}
}

// K3s is the k3s installation of a host. The steps of an upgrade use it, too.
type K3s struct{ *step.Host }

// task is one run of a step.
type task struct {
	K3s
	plan.Args
}

// action is a step without a result.
type action func(*task, context.Context) error

func (do action) run(t *task, ctx context.Context) (any, error) { return nil, do(t, ctx) }

func define(open step.Opener, limit time.Duration, readOnly bool, do func(*task, context.Context) (any, error)) step.Step {
	return step.Step{Question: readOnly, Limit: limit, Do: func(ctx context.Context, raw json.RawMessage, r *step.Report) (any, error) {
		var args plan.Args
		if err := step.Decode(raw, &args); err != nil {
			return nil, err
		}
		args.Source = release.FromEnvironment(args.Source, os.Getenv) // before open removes the proxy
		return open(r, func(h *step.Host) (any, error) { return do(&task{K3s{h}, args}, ctx) })
	}}
}

func (k K3s) releaseDir(version string) (string, error) {
	if !release.IsVersion(version) {
		return "", fmt.Errorf("invalid k3s version %.40q", version)
	}
	return filepath.Join(release.Store(k.Config.DataDir), version), nil
}

func (t *task) apiURL() string {
	return (&url.URL{Scheme: "https", Host: fmt.Sprintf("%s:%d", t.VIP.Addr(), t.Port)}).String()
}

// readMarker returns the marker of a deployment that has begun here.
func (t *task) readMarker() (*plan.Marker, error) {
	m, err := deploy.ReadMarker(t.Config.DataDir)
	if err == nil && m == nil {
		err = errors.New("no deployment has begun on this host: run the command again")
	}
	return m, err
}

func (t *task) saveMarker(m *plan.Marker) error {
	return durable.WriteJSON(deploy.MarkerFile(t.Config.DataDir), m)
}

// fetchKeys gets the tokens and settings of k3s from the master. It waits through a change of master.
func (t *task) fetchKeys(ctx context.Context, purpose string) (k api.K3sKeys, err error) {
	err = t.Until(ctx, func() (err error) {
		k, err = t.Agent.K3sKeys(ctx, purpose)
		return err
	})
	return k, err
}

// writeNew writes a file unless there is one: an operator may have changed it.
func writeNew(path, text string, mode os.FileMode) error {
	if step.Exists(path) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return durable.New(path, []byte(text), mode)
}
