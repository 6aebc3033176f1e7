// Package apps installs, updates and removes the applications of the catalogue. Each is a [storage.Workload], and
// package storage keeps its data.
package apps

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/volumes"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
)

// Catalogue takes the orders that only applications have, and lists them. The host that is asked has the directories.
type Catalogue struct {
	cluster *cluster.Directory
	storage *storage.Service
	volumes *volumes.Service
	shelf   folder.Shelf
}

// New returns the Catalogue of an agent, with the packaged applications and the owner's own.
func New(directory *cluster.Directory, service *storage.Service, v *volumes.Service) *Catalogue {
	return &Catalogue{
		cluster: directory,
		storage: service,
		volumes: v,
		shelf:   folder.Shelf{Catalogue: folder.Catalogue, Own: folder.Own},
	}
}

// Register adds two handlers that list applications: the RPC that other agents send to the master, and the read-only
// API route (a "question") for users.
func (c *Catalogue) Register(mux *rpc.Mux) {
	rpc.Handle(mux, storage.PathApps, rpc.MemberToServer, c.handleList)
	mux.Questions = append(mux.Questions, server.Answer(api.PathApps, c.list))
}

// Orders returns the actions for the verbs that only applications have.
func (c *Catalogue) Orders() []api.Action {
	return storage.Actions(c.forward, api.VerbAppInstall, api.VerbAppUpdate, api.VerbAppStart, api.VerbAppRemove, api.VerbAppPurge)
}

// forward sends an order to the master. For an install or update it adds the application's directory from this host.
func (c *Catalogue) forward(ctx context.Context, order api.Order, reply api.Done) (api.Done, error) {
	if order.Verb != api.VerbAppInstall && order.Verb != api.VerbAppUpdate {
		return c.storage.Forward(ctx, order, reply, nil) // The other verbs need no directory.
	}
	f, err := c.shelf.Find(strings.ToLower(order.To)) // To is the application's name.
	if err != nil {
		return reply, err
	}
	source, err := json.Marshal(f)
	if err != nil {
		return reply, err
	}
	return c.storage.Forward(ctx, order, reply, source)
}

// maxApplications fit into one call, with their questions and icons.
const maxApplications = 24

// installed is an application as the master tells of it.
type installed struct {
	api.App
	Sum  string    `json:"sum"`            // of its directory
	AsOf time.Time `json:"as_of,omitzero"` // see [api.Apps.AsOf]
}

// handleList returns the installed applications. It fails unless this host is the master.
func (c *Catalogue) handleList(ctx context.Context, _ string, _ cluster.Empty) ([]installed, error) {
	w, err := storage.ActiveWorkload[*workload](c.storage)
	if err != nil {
		return nil, err
	}
	ctx, asOf := storage.WithLastView(ctx, w.env.Hosts)
	all, err := w.list(ctx)
	for i := range all {
		all[i].AsOf = asOf()
	}
	return all, err
}

// list returns the installed applications, from the master, and those that this host's catalogue offers. It marks the
// installed ones for which the catalogue has an update. It never fails: if the master does not answer, out.Unknown has
// the reason.
func (c *Catalogue) list(ctx context.Context) (api.Apps, error) {
	out := api.Apps{Apps: []api.App{}}
	limited, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	all, err := storage.AskMaster(limited, c.cluster, storage.PathApps, cluster.Empty{}, c.handleList)
	if err == nil {
		err = c.addVolumes(ctx, &out)
	}
	if err != nil {
		out.Unknown = err.Error()
	}
	names := c.shelf.Names()
	if len(names) == 0 {
		out.Warnings = []string{c.cluster.Config.Node + " has no catalogue: `sudo apt install relevo-apps` brings it"}
	}
	for _, name := range names {
		source, err := c.shelf.Find(name)
		if err != nil {
			out.Warnings = append(out.Warnings, err.Error())
			continue
		}
		all = mergeOffer(all, source)
	}
	for _, app := range all {
		out.Apps = append(out.Apps, app.App)
		out.AsOf = cmp.Or(out.AsOf, app.AsOf)
	}
	slices.SortStableFunc(out.Apps, func(a, b api.App) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

// mergeOffer adds what a directory of the catalogue offers to a list of applications: one that can be installed, or an
// update of an installed one. Own marks a directory that the owner has written, which only an admin may use or replace.
func mergeOffer(all []installed, source *folder.Folder) []installed {
	i := slices.IndexFunc(all, func(a installed) bool { return a.Name == source.Name })
	if i < 0 {
		i = len(all)
		all = append(all, installed{Name: source.Name, State: api.AppAvailable})
	}
	app := &all[i]
	switch {
	case app.State == api.AppAvailable || app.State == api.AppRemoved:
		// Show what an install would bring.
		app.AppInfo = source.AppInfo
		app.Own = app.Own || source.Own
	case app.Sum != source.Checksum() && !isOlderVersion(source.Version, app.Version):
		// Any change of the directory since the install is an update, unless it is a downgrade.
		app.Newer = source.Version
		app.Questions = source.Questions
		app.HTTPS = source.HTTPS
		app.Own = app.Own || source.Own
	}
	return all
}

// addVolumes adds the protected namespaces and the unprotected claims to a list.
func (c *Catalogue) addVolumes(ctx context.Context, to *api.Apps) error {
	const locate = false // The hosts and sizes of the volumes are not needed.
	all, err := c.volumes.List(ctx, locate)
	to.Namespaces = all.Namespaces
	to.AsOf = all.AsOf
	for _, v := range all.Volumes {
		if !v.Managed {
			to.Unprotected = append(to.Unprotected, v.Namespace+"/"+v.Claim)
		}
	}
	return err
}

// isOlderVersion reports whether version a is before b. It compares only the numbers in them, as far as both have
// some.
func isOlderVersion(a, b string) bool {
	numbers := func(version string) (out []int) {
		for _, part := range strings.FieldsFunc(version, func(r rune) bool { return r < '0' || r > '9' }) {
			n, _ := strconv.Atoi(part)
			out = append(out, n)
		}
		return out
	}
	x := numbers(a)
	y := numbers(b)
	n := min(len(x), len(y))
	return slices.Compare(x[:n], y[:n]) < 0
}

// Copied returns the applications and protected namespaces that get copies. After an error the list is incomplete.
func (c *Catalogue) Copied(ctx context.Context) ([]api.App, error) {
	if c.cluster.Simulated { // There is no Kubernetes.
		return nil, nil
	}
	applications, err := storage.AskMaster(ctx, c.cluster, storage.PathApps, cluster.Empty{}, c.handleList)
	var all api.Apps
	for _, app := range applications {
		all.Apps = append(all.Apps, app.App)
	}
	err = cmp.Or(err, c.addVolumes(ctx, &all))
	return slices.DeleteFunc(all.WithNamespaces(), func(a api.App) bool {
		// CopyBoard is the host that receives the copies.
		return a.CopyBoard == "" || a.State == api.AppRemoved
	}), err
}

// Copy copies the current data of an application or protected namespace to its second host, and blocks until that is
// done.
func (c *Catalogue) Copy(ctx context.Context, name string) error { return c.storage.Copy(ctx, name) }
