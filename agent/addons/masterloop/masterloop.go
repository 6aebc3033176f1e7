// Package masterloop runs an add-on's work against the Kubernetes API whenever this host is the master.
package masterloop

import (
	"context"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// Loop follows the phase of this host.
type Loop struct {
	cluster *cluster.Directory
	phases  <-chan struct{}
}

// New returns a Loop. Call it before the agent runs.
func New(directory *cluster.Directory) Loop {
	return Loop{cluster: directory, phases: directory.WatchPhase()}
}

// Run calls work each time that this host becomes the master, until ctx ends. The context of work ends with that role.
func (l Loop) Run(ctx context.Context, work func(context.Context, *kube.Client)) {
	for ctx.Err() == nil {
		phaseCtx, endPhase := context.WithCancel(ctx)
		var wg sync.WaitGroup
		phase := l.cluster.Phase()
		if phase == lease.Master && !l.cluster.Simulated {
			wg.Go(func() { l.withClient(phaseCtx, work) })
		}
		for wait.On(ctx, l.phases) && l.cluster.Phase() == phase {
		}
		endPhase()
		wg.Wait()
	}
}

func (l Loop) withClient(ctx context.Context, work func(context.Context, *kube.Client)) {
	api := l.cluster.Config.Candidate.ControlPlane.API
	client, err := kube.OpenMaster(api)
	for err != nil { // The status reports an API that cannot be used.
		if !wait.For(ctx, time.Minute) {
			return
		}
		client, err = kube.OpenMaster(api)
	}
	defer client.Close()
	work(ctx, client)
}
