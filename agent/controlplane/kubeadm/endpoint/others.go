package endpoint

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
)

// OtherReferences lists the ConfigMaps, DaemonSets and Deployments that name the master's own address and that the move
// to the virtual IP leaves as they are, such as the settings of a network plugin that works without kube-proxy. Only a
// person can tell whether the address should change there.
func (m *Move) OtherReferences(ctx context.Context) (out []string, err error) {
	ownAddress := regexp.MustCompile(`(^|[^0-9a-f.:])` + regexp.QuoteMeta(m.own.Addr().String()) + `($|[^0-9a-f.])`)
	for _, list := range []struct{ kind, path string }{{"ConfigMap", "/api/v1/configmaps"}, {"DaemonSet", "/apis/apps/v1/daemonsets"}, {"Deployment", "/apis/apps/v1/deployments"}} {
		for continueToken := ""; ; {
			var page struct {
				Metadata struct{ Continue string }
				Items    []json.RawMessage
			}
			if err := m.api.Get(ctx, list.path+"?limit=100&continue="+url.QueryEscape(continueToken), &page); err != nil {
				return nil, fmt.Errorf("look for the master's own address: %w", err)
			}
			for _, item := range page.Items {
				var object struct {
					Metadata struct{ Namespace, Name string }
				}
				if err := json.Unmarshal(item, &object); err != nil {
					return nil, fmt.Errorf("look for the master's own address: %w", err)
				}
				hasStep := slices.ContainsFunc([]entry{kubeadmConfig, proxyConfig, clusterInfo}, func(e entry) bool {
					return e.namespace == object.Metadata.Namespace && e.name == object.Metadata.Name
				})
				if !hasStep && ownAddress.Match(item) {
					out = append(out, fmt.Sprintf("%s %s/%s", list.kind, object.Metadata.Namespace, object.Metadata.Name))
				}
			}
			if continueToken = page.Metadata.Continue; continueToken == "" {
				break
			}
		}
	}
	return out, nil
}
