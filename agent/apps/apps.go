// Package apps keeps the applications of a cluster. Any member takes an order and reads the folder. The master plans
// it, and carries it out: in Kubernetes by itself, and on the boards by steps of their root units (package data).
//
// An order is no job. A job ends with the board that leads it, and an application has to come back when just that
// board is lost. So its state and its work lie in Kubernetes, where the next master finds them (package plan).
package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Calls to the master.
const (
	PathOrder   = "/v1/apps/order"
	PathList    = "/v1/apps/list"
	PathVolumes = "/v1/volumes/list"
)

// Keeper takes orders for applications, and on the master keeps them.
type Keeper struct {
	cluster *cluster.Directory
	audit   *audit.Auditor
	jobs    *jobs.Runner
	hosts   hosts
	log     *slog.Logger
	shelf   folder.Shelf
	phase   <-chan struct{}
	term    atomic.Pointer[term]     // nil = this host is not the master
	held    atomic.Pointer[[]string] // see [term.held]
}

// New makes a Keeper.
func New(c *cluster.Directory, a *audit.Auditor, j *jobs.Runner, m *mastership.Supervisor) *Keeper {
	return &Keeper{cluster: c, audit: a, jobs: j, hosts: members{c, j, m}, log: c.Log, shelf: folder.Shelf{Catalogue: folder.Catalogue, Own: folder.Own}, phase: c.WatchPhase()}
}

// Run keeps the applications whenever this host is the master.
func (k *Keeper) Run(ctx context.Context) error {
	for {
		if k.cluster.Phase() == lease.Master && !k.cluster.Simulated {
			k.serve(ctx)
		} else if !wait.On(ctx, k.phase) {
			return nil
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// Register mounts the calls, the question, and the stream for copies.
func (k *Keeper) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathOrder, k.handleOrder)
	rpc.Handle(mux, PathList, k.handleList)
	rpc.Handle(mux, PathVolumes, k.handleVolumes)
	k.jobs.Offer(mux, api.PathAppData, giveData)
	mux.Port.Uploads = append(mux.Port.Uploads, api.PathAppData)
	mux.Stream(api.PathAppBackup, k.sendBackup)
	mux.Stream(api.PathAppUnpack, k.takeBackup)
	mux.Questions = append(mux.Questions, server.Answer(api.PathApps, k.list), server.Answer(api.PathVolumes, k.volumes))
}

// Orders lists the orders. The board that is asked has the folder.
func (k *Keeper) Orders() (actions []api.Action) {
	for _, verb := range api.AppVerbs {
		actions = append(actions, api.Action{Verb: verb, On: api.OnThisHost, Do: k.order})
	}
	return actions
}

// request is an order on its way to the master.
type request struct {
	api.Order
	Admin  bool           `json:"admin,omitempty"`
	Source *folder.Folder `json:"source,omitempty"`

	automatic bool // the master follows a change of a namespace's claims
}

func (k *Keeper) order(ctx context.Context, o api.Order, d api.Done) (_ api.Done, err error) {
	who, _ := api.WhoOf(ctx)
	o.To, o.App = strings.ToLower(o.To), cmp.Or(o.App, &api.AppSpec{})
	r := request{Order: o, Admin: who.Role == api.Admin}
	if o.Verb == api.VerbAppInstall || o.Verb == api.VerbAppUpdate {
		if r.Source, err = k.shelf.Find(o.To); err != nil {
			return d, err
		}
	}
	if api.AppNamespace(o.To) != "" { // An older master would only call the name invalid.
		if _, err := askMaster(ctx, k.cluster, PathVolumes, volumesRequest{}, k.handleVolumes); errors.Is(err, errTooOld) {
			return d, err
		}
	}
	p, err := askMaster(ctx, k.cluster, PathOrder, r, k.handleOrder)
	if d.App = &p; err == nil && !o.DryRun {
		d.Text = "it has begun: `relevo app` shows how far it is"
	}
	return d, err
}

func askMaster[In, Out any](ctx context.Context, c *cluster.Directory, path string, in In, local rpc.Func[In, Out]) (out Out, err error) {
	master, err := c.Master(ctx)
	switch {
	case err != nil:
		return out, err
	case master == c.Config.Node:
		return local(ctx, master, in)
	}
	err = c.Port.PostJSON(ctx, master, path, in, &out)
	sanitize.All(&out, sanitize.MaxItems)
	switch {
	case peer.Unknown(err):
		err = fmt.Errorf("the relevo of the master, %s, is %w", master, errTooOld)
	case err != nil && !errors.As(err, new(*peer.StatusError)):
		err = fmt.Errorf("the master, %s, does not answer: `relevo status` shows whether a standby takes over", master)
	}
	return out, err
}

var errTooOld = errors.New("too old for this command: upgrade it")

var errNoTerm = errors.New("the master does not serve at this moment: try again when `relevo status` shows that it does")

func (k *Keeper) handleOrder(ctx context.Context, from string, r request) (p api.AppPlan, err error) {
	t := k.term.Load()
	switch {
	case t == nil:
		return p, errNoTerm
	case (r.Verb == api.VerbVolumeProtect || r.Verb == api.VerbVolumeUnprotect) && (api.AppNamespace(r.To) == "" || !data.ValidName(r.To)):
		return p, fmt.Errorf("%.70q is not a namespace: `relevo volume` lists those with local volumes", api.AppNamespace(r.To))
	case !data.ValidName(r.To) || !slices.Contains(api.AppVerbs, r.Verb) || r.App == nil:
		return p, fmt.Errorf("no application is called %.50q: `relevo app` lists them", r.To)
	case from == k.cluster.Config.Node:
		return t.order(ctx, r)
	}
	if err = k.cluster.Enrolled(ctx, from); err == nil {
		p, err = t.order(ctx, r)
	}
	if !r.DryRun {
		k.audit.RecordForwarded(from, sanitize.Line(r.By, 128), string(r.Verb), r.To, "", err)
	}
	return p, err
}

// installed is an application as the master tells of it.
type installed struct {
	api.App
	Sum string `json:"sum"` // of its folder
}

func (k *Keeper) handleList(ctx context.Context, _ string, _ cluster.Empty) ([]installed, error) {
	if t := k.term.Load(); t != nil {
		return t.list(ctx)
	}
	return nil, errNoTerm
}

// list joins what is installed with the folders of this board.
func (k *Keeper) list(ctx context.Context) (api.Apps, error) {
	out := api.Apps{Apps: []api.App{}}
	limited, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	all, err := askMaster(limited, k.cluster, PathList, cluster.Empty{}, k.handleList)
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
func (k *Keeper) addVolumes(ctx context.Context, to *api.Apps) error {
	all, err := askMaster(ctx, k.cluster, PathVolumes, volumesRequest{}, k.handleVolumes)
	if errors.Is(err, errTooOld) {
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

// offerLimit is how long the step that offers data may take to start.
const offerLimit = 30 * time.Second

// giveData connects a step on another host with the step that offers data here. The agent cannot read that itself.
func giveData(ctx context.Context, out io.Writer, in jobs.Request) error {
	ticket := in.Query.Get(api.ParamTicket)
	if !step.ValidID(ticket) {
		return errors.New("the request is not understood")
	}
	conn, err := net.Dial("unix", data.Socket(step.Dir, ticket))
	for begin := time.Now(); err != nil; conn, err = net.Dial("unix", data.Socket(step.Dir, ticket)) {
		if time.Since(begin) > offerLimit || !wait.For(ctx, 50*time.Millisecond) {
			return errors.New("the other host offers no data")
		}
	}
	defer conn.Close()
	go func() { // ends with the request
		_, _ = io.Copy(conn, in.Body)
		conn.Close()
	}()
	if _, err = io.Copy(out, conn); errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
