// Package apps installs, updates and removes the applications of the catalogue. Each is a [storage.Workload], and
// package storage keeps its data.
package apps

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/volumes"
)

// Catalogue takes the orders that only applications have, and lists them. The host that is asked has the folders.
type Catalogue struct {
	cluster *cluster.Directory
	keeper  *storage.Keeper
	volumes *volumes.Service
	shelf   folder.Shelf
}

// New makes a Catalogue.
func New(c *cluster.Directory, k *storage.Keeper, v *volumes.Service) *Catalogue {
	return &Catalogue{cluster: c, keeper: k, volumes: v, shelf: folder.Shelf{Catalogue: folder.Catalogue, Own: folder.Own}}
}

// Register mounts the call and the question.
func (k *Catalogue) Register(mux *rpc.Mux) {
	rpc.Handle(mux, storage.PathApps, k.handleList)
	mux.Questions = append(mux.Questions, server.Answer(api.PathApps, k.list))
}

// Orders lists the orders.
func (k *Catalogue) Orders() []api.Action {
	return storage.Actions(k.order, api.VerbAppInstall, api.VerbAppUpdate, api.VerbAppStart, api.VerbAppRemove, api.VerbAppPurge)
}

func (k *Catalogue) order(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	if o.Verb != api.VerbAppInstall && o.Verb != api.VerbAppUpdate {
		return k.keeper.Forward(ctx, o, d, nil)
	}
	f, err := k.shelf.Find(strings.ToLower(o.To))
	if err != nil {
		return d, err
	}
	source, err := json.Marshal(f)
	if err != nil {
		return d, err
	}
	return k.keeper.Forward(ctx, o, d, source)
}

// installed is an application as the master tells of it.
type installed struct {
	api.App
	Sum string `json:"sum"` // of its folder
}

func (k *Catalogue) handleList(ctx context.Context, _ string, _ cluster.Empty) ([]installed, error) {
	w, err := storage.Serving[*workload](k.keeper)
	if err != nil {
		return nil, err
	}
	return w.list(ctx)
}

// list joins what is installed with the folders of this host.
func (k *Catalogue) list(ctx context.Context) (api.Apps, error) {
	out := api.Apps{Apps: []api.App{}}
	limited, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	all, err := storage.AskMaster(limited, k.cluster, storage.PathApps, cluster.Empty{}, k.handleList)
	if err == nil {
		err = k.addVolumes(ctx, &out)
	}
	if err != nil {
		out.Unknown = err.Error()
	}
	names := k.shelf.Names()
	if len(names) == 0 {
		out.Warnings = []string{k.cluster.Config.Node + " has no catalogue: `sudo apt install relevo-apps` brings it"}
	}
	for _, name := range names {
		f, err := k.shelf.Find(name)
		if err != nil {
			out.Warnings = append(out.Warnings, err.Error())
			continue
		}
		i := slices.IndexFunc(all, func(a installed) bool { return a.Name == f.Name })
		if i < 0 {
			i, all = len(all), append(all, installed{App: api.App{Name: f.Name, State: api.AppAvailable}})
		}
		switch a := &all[i]; {
		case a.State == api.AppAvailable || a.State == api.AppRemoved:
			a.AppInfo, a.Own = f.AppInfo, a.Own || f.Own
		case a.Sum != f.Sum() && !older(f.Version, a.Version):
			a.Newer, a.Questions, a.Own = f.Version, f.Questions, a.Own || f.Own
		}
	}
	for _, a := range all {
		out.Apps = append(out.Apps, a.App)
	}
	slices.SortFunc(out.Apps, func(a, b api.App) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

// addVolumes adds what backups, updates and removals have to know of local volumes.
func (k *Catalogue) addVolumes(ctx context.Context, to *api.Apps) error {
	all, err := k.volumes.List(ctx, false)
	if errors.Is(err, storage.ErrTooOld) {
		return nil
	}
	to.Namespaces = all.Namespaces
	for _, v := range all.Volumes {
		if !v.Managed {
			to.Unprotected = append(to.Unprotected, v.Namespace+"/"+v.Claim)
		}
	}
	return err
}

// older compares two versions by their numbers.
func older(a, b string) bool {
	numbers := func(version string) (out []int) {
		for _, part := range strings.FieldsFunc(version, func(r rune) bool { return r < '0' || r > '9' }) {
			n, _ := strconv.Atoi(part)
			out = append(out, n)
		}
		return out
	}
	x, y := numbers(a), numbers(b)
	n := min(len(x), len(y))
	return slices.Compare(x[:n], y[:n]) < 0
}

// Copied returns the applications and protected namespaces that get copies; none if no master answers.
func (k *Catalogue) Copied(ctx context.Context) []api.App {
	all, _ := k.list(ctx)
	return slices.DeleteFunc(all.WithNamespaces(), func(a api.App) bool { return a.CopyBoard == "" || a.State == api.AppRemoved })
}

// Copy returns when the second host has the present data of an application or a protected namespace.
func (k *Catalogue) Copy(ctx context.Context, name string) error { return k.keeper.Copy(ctx, name) }
