package kubesvc

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/services/dns"
)

// Import makes a namespace have a headless Service with EndpointSlices for each service of the domains. It writes
// only what differs, and touches only objects with its own label. It goes on after an error, and returns the first.
func Import(ctx context.Context, c *kube.Client, namespace string, domains []dns.Domain) error {
	services, endpoints := importsOf(domains)
	ours, err := collection{c, kube.CoreV1, namespace, "services"}.keep(ctx, services)
	if ours == nil {
		return err
	}
	// A slice would send the clients of somebody else's Service to another domain.
	maps.DeleteFunc(endpoints, func(_ string, s imported) bool { return !ours[s.Metadata.Labels[serviceLabel]] })
	_, sliceErr := collection{c, kube.DiscoveryV1, namespace, "endpointslices"}.keep(ctx, endpoints)
	return cmp.Or(err, sliceErr)
}

// collection is one kind of object in one namespace.
type collection struct {
	client                     *kube.Client
	group, namespace, resource string
}

// keep creates, changes and deletes objects. It returns the names of relevo's; nil = they are not known.
func (c collection) keep(ctx context.Context, want map[string]imported) (ours map[string]bool, first error) {
	list := c.group + "/namespaces/" + c.namespace + "/" + c.resource
	var have struct{ Items []imported }
	if err := c.client.Read(ctx, list+"?labelSelector="+managedLabel+"="+manager+","+sourceLabel, &have); err != nil {
		return nil, fmt.Errorf("list %s: %w", c.resource, err)
	}
	succeeded := func(verb, name string, err error) bool {
		if kube.IsAlreadyExists(err) {
			err = fmt.Errorf("%w, and is not relevo's: delete it, or import into another namespace", err)
		}
		if err != nil && first == nil {
			first = fmt.Errorf("%s %s/%s: %w", verb, c.resource, name, err)
		}
		return err == nil
	}
	ours = map[string]bool{}
	for _, o := range have.Items {
		name := o.Metadata.Name
		w, wanted := want[name]
		ours[name] = wanted
		maps.DeleteFunc(o.Metadata.Labels, func(key, _ string) bool { _, set := w.Metadata.Labels[key]; return !set }) // a mesh may add its own
		if !wanted {
			succeeded("delete", name, c.client.Write(ctx, http.MethodDelete, list+"/"+name, nil))
		} else if !reflect.DeepEqual(o, w) {
			succeeded("change", name, c.client.Write(ctx, http.MethodPatch, list+"/"+name, w))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if !ours[name] {
			ours[name] = succeeded("create", name, c.client.Write(ctx, http.MethodPost, list, want[name]))
		}
	}
	return ours, first
}
