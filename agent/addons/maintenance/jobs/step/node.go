package step

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// CordonFile returns the path of a file that exists while this host's Node may have relevo's cordon. It holds the Node's
// name. The agent removes a cordon that outlives its job, so no step has to survive to do that.
func CordonFile(dataDir string) string { return filepath.Join(dataDir, "cordon") }

// HasKubernetes reports whether a cluster has a master or a candidate for it.
func HasKubernetes(s api.Status) bool { return s.Master != nil || len(s.Standbys) > 0 }

// Node sends a request about this host's Node to the master. The state is empty in a cluster without Kubernetes.
func (h *Host) Node(ctx context.Context, req api.NodeRequest) (state api.NodeState, err error) {
	err = h.Within(ctx, ClusterTimeout, func() (err error) {
		state, err = h.sendNodeRequest(ctx, req)
		return err
	})
	return state, wait.Permanent(err)
}

func (h *Host) sendNodeRequest(ctx context.Context, req api.NodeRequest) (state api.NodeState, err error) {
	s, err := h.Status(ctx)
	if err != nil || !HasKubernetes(s) {
		return state, err
	}
	file := CordonFile(h.Config.DataDir)
	if req.Cordons() && !Exists(file) {
		if err := durable.Replace(file, []byte(req.Name), 0o600); err != nil {
			return state, wait.Permanent(err)
		}
	}
	body, _ := json.Marshal(req) // plain fields cannot fail
	response, err := h.Agent.Stream(ctx, api.PathUpdateNode, nil, bytes.NewReader(body))
	if err != nil {
		return state, err
	}
	defer response.Close()
	if err := json.NewDecoder(response).Decode(&state); err != nil {
		return state, fmt.Errorf("ask the master about the Node %s: %w", req.Name, err)
	}
	if req.Uncordon {
		_ = os.Remove(file) // if it stays, the agent only repeats the request
	}
	return state, nil
}

const (
	// replaceLimit is how long replacements may take to become ready, with a pull of their images.
	replaceLimit = 2 * time.Minute
	// endpointsDelay lets proxies learn of a change, which none of them reports. Traefik applies one every two seconds.
	endpointsDelay = 3 * time.Second
)

// ReplacePods cordons a Node, and evicts its stateless pods once their replacements are ready. Whatever fails or takes
// too long is left to [Host.Drain].
func (h *Host) ReplacePods(ctx context.Context, node string, timeout time.Duration) {
	var delay time.Duration
	_ = h.Within(ctx, min(cmp.Or(timeout, replaceLimit), replaceLimit), func() error {
		state, err := h.sendNodeRequest(ctx, api.NodeRequest{Name: node, Replace: api.ReplaceStart})
		if err != nil || len(state.Remaining) == 0 {
			return err
		}
		delay = endpointsDelay
		return errors.New("waiting for a replacement of the pod " + state.Remaining[0])
	})
	if !wait.For(ctx, delay) {
		return
	}
	_, _ = h.sendNodeRequest(ctx, api.NodeRequest{Name: node, Replace: api.ReplaceFinish})
	wait.For(ctx, delay) // a switchover may follow, during which they learn nothing
}

// Drain cordons a Node, evicts its pods and waits until they are gone. Like kubectl, it ignores pods that arrive later:
// the replacement of a pod that tolerates the cordon may come straight back.
func (h *Host) Drain(ctx context.Context, node string, timeout time.Duration) error {
	req := api.NodeRequest{Name: node, Drain: true}
	err := h.Within(ctx, timeout, func() error {
		state, err := h.Node(ctx, req)
		if err != nil || len(state.Remaining) == 0 {
			return err
		}
		req.Only = state.RemainingUIDs
		return errors.New("waiting for the pod " + state.Remaining[0])
	})
	if err == nil || wait.IsPermanent(err) {
		return err
	}
	return fmt.Errorf("the Node %s was not drained within %v: %w; `kubectl get pdb -A` lists the disruption budgets", node, timeout, err)
}

// AbortDrain removes relevo's cordon, also if ctx has ended.
func (h *Host) AbortDrain(ctx context.Context, node string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	_, _ = h.Node(ctx, api.NodeRequest{Name: node, Uncordon: true}) // after a failure the agent keeps trying
}
