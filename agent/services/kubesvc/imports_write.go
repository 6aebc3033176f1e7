package kubesvc

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/services/dns"
)

// Import makes a namespace have a headless Service with EndpointSlices for each service of the domains. It writes
// only what differs, and touches only objects with its own label. It goes on after an error, and returns the first.
func Import(ctx context.Context, c *kube.Client, namespace string, domains []dns.Domain) error {
	services, endpoints := importsOf(domains)
	ours, err := collection{c.Core, namespace, "services"}.keep(ctx, services)
	if ours == nil {
		return err
	}
	// A slice would send the clients of somebody else's Service to another domain.
	maps.DeleteFunc(endpoints, func(_ string, s imported) bool { return !ours[s.Metadata.Labels[serviceLabel]] })
	_, sliceErr := collection{c.Discovery, namespace, "endpointslices"}.keep(ctx, endpoints)
	return cmp.Or(err, sliceErr)
}

// collection is one kind of object in one namespace.
type collection struct {
	client              *rest.RESTClient
	namespace, resource string
}

func (c collection) at(r *rest.Request) *rest.Request {
	return r.Namespace(c.namespace).Resource(c.resource).Timeout(kube.Timeout)
}

// keep creates, changes and deletes objects. It returns the names of relevo's; nil = they are not known.
func (c collection) keep(ctx context.Context, want map[string]imported) (ours map[string]bool, first error) {
	var have struct{ Items []imported }
	if err := kube.Ask(ctx, c.at(c.client.Get()).Param("labelSelector", managedLabel+"="+manager+","+sourceLabel), &have); err != nil {
		return nil, fmt.Errorf("list %s: %w", c.resource, err)
	}
	do := func(verb, name string, r *rest.Request) bool {
		if o, ok := want[name]; ok {
			body, _ := json.Marshal(o) // texts and numbers: this cannot fail
			r = r.Body(body)
		}
		err := c.at(r).Do(ctx).Error()
		if apierrors.IsAlreadyExists(err) {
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
			do("delete", name, c.client.Delete().Name(name))
		} else if !reflect.DeepEqual(o, w) {
			do("change", name, c.client.Patch(types.MergePatchType).Name(name))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if !ours[name] {
			ours[name] = do("create", name, c.client.Post().SetHeader("Content-Type", "application/json"))
		}
	}
	return ours, first
}
