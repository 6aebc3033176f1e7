package domains

import (
	"context"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/services/dns"
	"relevo.dev/relevo/agent/services/kubesvc"
	"relevo.dev/relevo/agent/util/wait"
)

// How soon the imports are compared with Kubernetes again while no service changes.
const (
	importEvery = time.Minute
	importRetry = 5 * time.Second
)

// syncImports keeps the services of other domains in the namespace of domains.import while this agent has the
// duty, until ctx ends.
func (e *Manager) syncImports(ctx context.Context) {
	var (
		filled string // the namespace that has them
		done   *view
		due    time.Time
	)
	for wait.For(ctx, 2*time.Second) {
		namespace, v := e.cluster.Live.Load().Domains.Import, e.view.Load()
		api, mine := e.services.KubernetesDuty()
		if filled != "" && filled != namespace && mine {
			if err := importInto(ctx, api, filled, nil); err != nil {
				e.log.Warn("imports stay in the former namespace", "err", err)
			}
			done = nil
		}
		if filled = namespace; !mine || namespace == "" {
			done = nil
			e.noteProblem("import", nil, "")
			if namespace == "" {
				e.cluster.Live.Await(ctx, func(c *config.Config) bool { return c.Domains.Import != "" })
			}
			continue
		}
		if v == done && time.Now().Before(due) || e.awaitsLists() {
			continue
		}
		err := importInto(ctx, api, namespace, v.others)
		if done, due = v, time.Now().Add(importEvery); err != nil {
			due = time.Now().Add(importRetry)
		}
		e.noteProblem("import", err, fmt.Sprintf("the namespace must exist (`kubectl create namespace %s`), and an account of relevo needs `relevo kubernetes rbac --import %[1]s`", namespace))
	}
}

// awaitsLists reports whether this agent has just started, and would delete imports only because it has not heard
// of them yet.
func (e *Manager) awaitsLists() bool {
	return time.Since(e.cluster.Started) < peering.Life && slices.ContainsFunc(e.book().Active(), func(r peering.Record) bool { return e.peers.get(r.ID).end == 0 })
}

func importInto(ctx context.Context, api config.KubernetesAPI, namespace string, domains []dns.Domain) error {
	c, err := kube.Open(api)
	if err == nil {
		defer c.Close()
		err = kubesvc.Import(ctx, c, namespace, domains)
	}
	if err != nil {
		return fmt.Errorf("import the services of other domains into the namespace %s: %w", namespace, err)
	}
	return nil
}
