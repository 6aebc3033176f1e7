package update

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	storageplan "relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// paramRetried marks a request that is repeated until it succeeds, so that a denial must not pass for a success.
const paramRetried = "retried"

// Register mounts the stream by which a host asks the master to drain its Node.
func (p *Planner) Register(mux *rpc.Mux) {
	p.jobs.Offer(mux, api.PathUpdateNode, rpc.MemberToServer, p.serveNode)
}

func (p *Planner) serveNode(ctx context.Context, out io.Writer, in jobs.Request) error {
	var req api.NodeRequest
	if err := json.NewDecoder(io.LimitReader(in.Body, 64<<10)).Decode(&req); err != nil {
		return fmt.Errorf("decode the request about a Node: %w", err)
	}
	if len(validation.IsDNS1123Subdomain(req.Name)) > 0 {
		return fmt.Errorf("invalid Node name %.70q", req.Name)
	}
	if p.cluster.Phase() != lease.Master {
		return errors.New("waiting for the new master")
	}
	client, err := kube.OpenMaster(p.cluster.Config.Candidate.ControlPlane.API)
	if err != nil {
		return err
	}
	defer client.Close()
	if in.Rank < peer.Server && req.Name != in.From {
		nodes, err := client.NodeList(ctx)
		if err != nil && !kube.IsForbidden(err) {
			return err
		}
		if !mayBeOwnNode(in.From, req.Name, p.cluster.KnownMembers(), nodes) {
			return fmt.Errorf("%s is no server, and the Node %s is not its own", in.From, req.Name)
		}
	}
	state, err := maintainNode(ctx, client, req)
	if err == nil && req.Evacuate != "" && state.Boot != "" {
		controller := p.storage.Controller()
		if controller == nil {
			return storage.ErrNotServing
		}
		state.Evacuation, err = controller.Evacuate(ctx, in.From, storageplan.ForMaintenance, req.Evacuate)
	}
	// Own units may give relevo no rights on Nodes, which must not fail an update.
	if err != nil && (!kube.IsForbidden(err) || in.Query.Has(paramRetried)) {
		return err
	}
	return json.NewEncoder(out).Encode(state)
}

// mayBeOwnNode reports whether a Node can be that of the host from: it is no other host's, and from has no other. A host
// that could drain other Nodes could have their pods, with their Secrets, sent to itself.
func mayBeOwnNode(from, name string, hosts []gossip.Member, nodes []kube.Node) bool {
	return !slices.ContainsFunc(hosts, func(host gossip.Member) bool {
		own := pods.NodeOf(host, nil, nodes).Name
		return own != "" && (host.Node == from) != (own == name)
	})
}

// cordonGuard removes a cordon that has outlived its job: the step was killed, or the job was stopped or lost its
// leader while this host rebooted.
type cordonGuard struct {
	file     string
	wake     <-chan struct{} // a step has run on this host
	stepRuns func() bool
	jobRuns  func(context.Context) bool
	uncordon func(ctx context.Context, node string) error
}

func (p *Planner) guardCordon(ctx context.Context) {
	cordonGuard{
		file:     step.CordonFile(p.cluster.Config.DataDir),
		wake:     p.stepSeen,
		stepRuns: func() bool { return step.Running(step.Dir) },
		jobRuns:  p.jobs.Running,
		uncordon: p.uncordon,
	}.run(ctx)
}

func (g cordonGuard) run(ctx context.Context) {
	for {
		backoff := wait.Backoff{First: 5 * time.Second, Longest: 30 * time.Second}
		for !g.tryRelease(ctx) {
			if !wait.For(ctx, backoff.Next()) {
				return
			}
		}
		if !wait.On(ctx, g.wake) {
			return
		}
	}
}

// tryRelease reports whether there is no cordon left, and no step that could set one.
func (g cordonGuard) tryRelease(ctx context.Context) bool {
	if g.stepRuns() {
		return false
	}
	node := step.ReadText(g.file)
	if node == "" {
		return true
	}
	if g.jobRuns(ctx) {
		return false
	}
	if err := g.uncordon(ctx, node); err != nil {
		return false // there is no working master, which `relevo status` reports
	}
	_ = os.Remove(g.file) // if it stays, the request is only repeated
	return true
}

func (p *Planner) uncordon(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	master, err := p.cluster.Master(ctx)
	if err != nil {
		return err
	}
	body, _ := json.Marshal(api.NodeRequest{Name: node, Uncordon: true}) // plain fields cannot fail
	response, err := p.cluster.Stream(ctx, master, api.PathUpdateNode, url.Values{paramRetried: {"true"}}, bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer response.Close()
	return json.NewDecoder(response).Decode(new(api.NodeState))
}
