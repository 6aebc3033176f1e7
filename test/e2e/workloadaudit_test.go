//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// serviceURLs has, by NAMESPACE/NAME of a Deployment or StatefulSet, a URL that answers with 2xx while it runs.
type serviceURLs map[string]string

// auditWorkloads checks that what relevo says of each service on a host agrees with a client on the LAN: in
// `relevo workloads`, and in the alarm of `relevo status`. Both get two minutes to notice a change. It reports a
// difference with t.Error, and returns the list by NAMESPACE/NAME, with the forecasts.
func (c *cluster) auditWorkloads(t *testing.T, console *node, urls serviceURLs) (listed map[string]api.WorkloadStatus) {
	t.Helper()
	err := hosts.Until(within(t, 2*time.Minute), "relevo to agree with the clients", func(ctx context.Context) (err error) {
		if listed, err = console.workloads(ctx); err != nil {
			return err
		}
		status, err := console.status(ctx)
		if err != nil {
			return err
		}
		names := slices.Sorted(maps.Keys(urls))
		differences := make([]error, len(names))
		var wg sync.WaitGroup
		for i, name := range names {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
				defer cancel()
				_, failure := c.visitor("", "").request(ctx, http.MethodGet, urls[name], "")
				differences[i] = compareWorkload(name, listed[name], status, failure)
			})
		}
		wg.Wait()
		return errors.Join(differences...)
	})
	console.says(t, "workloads")
	if err != nil {
		t.Error(err)
	}
	return listed
}

// compareWorkload compares relevo's view of one service with the result of a request.
func compareWorkload(name string, w api.WorkloadStatus, status api.Status, failure error) error {
	alarm := slices.ContainsFunc(status.Problems, func(p api.Problem) bool {
		return p.Code == api.CodeWorkloadsDown && p.Severity == api.Critical && p.Incident == w.Incident
	})
	switch {
	case w.State == "":
		return fmt.Errorf("%s is not listed", name)
	case w.Alarming() && !alarm:
		return fmt.Errorf("%s is %s, and the status has no alarm: %+v", name, w.State, status.Problems)
	case w.State == api.WorkloadImpaired: // It may serve from memory, and relevo says that it cannot tell.
	case (w.State == api.WorkloadRunning) != (failure == nil):
		return fmt.Errorf("%s is %s on %v (%s), and the client's error is: %v", name, w.State, w.Hosts, w.Why, failure)
	}
	return nil
}

// workloads asks an agent for the list, and returns it by NAMESPACE/NAME.
func (n *node) workloads(ctx context.Context) (map[string]api.WorkloadStatus, error) {
	client, err := n.agent()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	all, err := client.Workloads(ctx)
	if err == nil && all.Unknown != "" {
		err = errors.New(all.Unknown)
	}
	listed := map[string]api.WorkloadStatus{}
	for _, w := range all.Workloads {
		listed[w.Namespace+"/"+w.Name] = w
	}
	return listed, err
}

// auditWiki is auditWorkloads for a cluster whose one service is the wiki.
func (c *cluster) auditWiki(t *testing.T, console *node) {
	t.Helper()
	c.auditWorkloads(t, console, serviceURLs{"wiki/wiki": wikiURL + "pages/text"})
}
