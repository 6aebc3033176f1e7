// Package volumes protects the local PersistentVolumeClaims of a namespace, whose objects belong to somebody else. They
// are one [storage.Workload]. inventory.go reads what exists, service.go divides it among records,
// protect.go plans, and bind.go has the steps.
package volumes

import (
	"context"
	"fmt"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Service takes the orders that only namespaces have, and lists the volumes.
type Service struct {
	cluster *cluster.Directory
	storage *storage.Service
}

// New makes a Service.
func New(c *cluster.Directory, k *storage.Service) *Service { return &Service{cluster: c, storage: k} }

// Register adds two handlers that list volumes: the RPC that other agents send to the master, and the read-only API
// route (a "question") for users, which also reports hosts and sizes.
func (s *Service) Register(mux *rpc.Mux) {
	rpc.Handle(mux, storage.PathVolumes, rpc.MemberToServer, s.handleList)
	mux.Questions = append(mux.Questions, server.Answer(api.PathVolumes, func(ctx context.Context) (api.Volumes, error) {
		const locate = true
		return s.List(ctx, locate)
	}))
}

// Orders returns the actions for protect, unprotect and adopt.
func (s *Service) Orders() []api.Action {
	adopt := api.Action{Verb: api.VerbVolumeAdopt, On: api.OnMaster, Do: s.adopt}
	return append(storage.Actions(s.forward, api.VerbVolumeProtect, api.VerbVolumeUnprotect), adopt)
}

// forward sends a user's command to the master. It first checks that order.To names a namespace.
func (s *Service) forward(ctx context.Context, order api.Order, reply api.Done) (api.Done, error) {
	name := strings.ToLower(order.To)
	if api.AppNamespace(name) == "" || !steps.ValidName(name) {
		return reply, fmt.Errorf("%.70q is not a namespace or a service: `relevo volume` lists those with local volumes",
			strings.TrimPrefix(name, api.NamespaceApp("")))
	}
	return s.storage.Forward(ctx, order, reply, nil) // Unlike an application, a namespace has no manifests to send.
}

// listRequest is the question to the master.
type listRequest struct {
	Locate bool `json:"locate"`         // also find hosts and sizes
	Skip   int  `json:"skip,omitempty"` // so many volumes are known already
}

// List asks the master for the volumes; with locate also for their hosts and sizes.
func (s *Service) List(ctx context.Context, locate bool) (api.Volumes, error) {
	return allPages(func(skip int) (api.Volumes, error) {
		return storage.AskMaster(ctx, s.cluster, storage.PathVolumes, listRequest{Locate: locate, Skip: skip}, s.handleList)
	})
}

// maxPages bounds what a master can make this host read.
const maxPages = 10

// allPages joins the pages of the list. What does not arrive counts as omitted.
func allPages(page func(skip int) (api.Volumes, error)) (api.Volumes, error) {
	all, err := page(0)
	for n := 1; err == nil && all.Omitted > 0 && n < maxPages; n++ {
		next, err := page(len(all.Volumes))
		if err != nil {
			break
		}
		all.Volumes = append(all.Volumes, next.Volumes...)
		all.Omitted = next.Omitted
	}
	return all, err
}

// handleList returns one page of the volumes. It fails unless this host is the master.
func (s *Service) handleList(ctx context.Context, _ string, r listRequest) (api.Volumes, error) {
	w, err := storage.ActiveWorkload[*Workload](s.storage)
	if err != nil {
		return api.Volumes{Volumes: []api.Volume{}}, err
	}
	ctx, asOf := storage.WithLastView(ctx, w.env.Hosts)
	list, err := w.List(ctx, r.Locate, r.Skip)
	list.AsOf = asOf()
	fitIntoCall(list.Namespaces)
	return list, err
}

// fitIntoCall drops the last warnings of the records that have most, until there is room for a page of volumes.
func fitIntoCall(all []api.App) {
	const room = peer.MaxBody * 3 / 4
	size := func() int {
		text, _ := sanitize.JSON(all) // Plain data cannot fail.
		return len(text)
	}
	most := 0
	for _, app := range all {
		most = max(most, len(app.Warnings))
	}
	for ; most > 0 && size() > room; most-- {
		for i := range all {
			if len(all[i].Warnings) == most {
				all[i].Warnings = all[i].Warnings[:most-1]
			}
		}
	}
}
