package endpoint

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
)

// Others lists what else in the cluster names the master's own address, such as the settings of a network plugin
// that works without kube-proxy. What it means there, only a person can tell.
func (m *Move) Others(ctx context.Context) (out []string, err error) {
	own := regexp.MustCompile(`(^|[^0-9a-f.:])` + regexp.QuoteMeta(m.own.Addr().String()) + `($|[^0-9a-f.])`)
	for _, list := range []struct{ kind, path string }{{"ConfigMap", "/api/v1/configmaps"}, {"DaemonSet", "/apis/apps/v1/daemonsets"}, {"Deployment", "/apis/apps/v1/deployments"}} {
		for next := ""; ; {
			var page struct {
				Metadata struct{ Continue string }
				Items    []json.RawMessage
			}
			if err := m.api.Get(ctx, list.path+"?limit=100&continue="+url.QueryEscape(next), &page); err != nil {
				return nil, fmt.Errorf("look for the master's own address: %w", err)
			}
			for _, item := range page.Items {
				var o struct {
					Metadata struct{ Namespace, Name string }
				}
				if err := json.Unmarshal(item, &o); err != nil {
					return nil, fmt.Errorf("look for the master's own address: %w", err)
				}
				known := slices.ContainsFunc([]entry{settings, proxyConfig, clusterInfo}, func(e entry) bool {
					return e.namespace == o.Metadata.Namespace && e.name == o.Metadata.Name
				})
				if !known && own.Match(item) {
					out = append(out, fmt.Sprintf("%s %s/%s", list.kind, o.Metadata.Namespace, o.Metadata.Name))
				}
			}
			if next = page.Metadata.Continue; next == "" {
				break
			}
		}
	}
	return out, nil
}
