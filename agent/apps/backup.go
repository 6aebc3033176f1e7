package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/util/wait"
)

// The agent of the board with the disk leads both ways of a backup, so the data passes no third board:
//
//	out   the master has a copy made → the board with that packs it ⇒ sendBackup → `relevo backup`
//	back  `relevo app restore --from` → takeBackup ⇒ a board unpacks it → the master has it put in place

// planBackup plans the copy for a backup, or the restore from one.
func (d *draft) planBackup(ctx context.Context) (err error) {
	switch s := d.s; {
	case d.Verb == api.VerbAppRestore:
		err = d.planFromBackup(ctx)
	case d.Verb != api.VerbAppCopy:
		return errors.New("the order is not understood")
	case !d.alive(s.On.Board):
		d.refuse("%s, which has its data, does not answer", s.On.Board)
	case d.alive(s.Second.Board):
		d.to = s.Second
	default:
		d.to = s.On
	}
	d.BackupBoard, d.BackupDisk = d.to.Board, d.to.Disk
	return err
}

func (d *draft) planFromBackup(ctx context.Context) error {
	s, b, on := d.s, d.App.Backup, d.named(d.App.On)
	boards, err := d.survey(ctx, &s.Record, data.Args{})
	if err != nil {
		return err
	}
	// After `relevo init --restore` a new board may be the Node that the old one was.
	heir := slices.IndexFunc(boards, func(o plan.Board) bool { return o.Node == s.On.Node })
	if heir < 0 && !d.alive(s.On.Board) && !d.boards(s.Record).Off[s.On.Board] {
		d.refuse("%s, where it may still run, does not answer: switch it on; or pull its plug and type `sudo relevo lost %[1]s`", s.On.Board)
		return nil
	}
	need := plan.Need{AppInfo: s.Release.Info, Size: b.Bytes}
	if heir >= 0 && (on == "" || on == boards[heir].Board) {
		on, need.Memory = boards[heir].Board, 0 // its pod has that already
	}
	for i := range boards {
		boards[i].Newest = nil // a backup shares no file with a copy
	}
	var why []string
	d.to, why = plan.Choose(boards, need, on, "")
	d.Obstacles = append(d.Obstacles, why...)
	d.Warnings = append(d.Warnings, "it starts from the backup, and lacks what was written since; the data that it has now is put aside")
	d.warnOfClaimAges(b.At, nil)
	if b.Version != s.Release.Info.Version {
		d.Warnings = append(d.Warnings, fmt.Sprintf("the data was written by version %.40s, and %s gets it", b.Version, s.Release.Info.Version))
	}
	return nil
}

// sendBackup answers root with a bare archive of an application's data as it is now.
func (k *Keeper) sendBackup(w http.ResponseWriter, r *http.Request) {
	args := data.Args{Name: r.URL.Query().Get(api.ParamApp), Ticket: jobs.NewID()}
	p, err := k.copyNow(r.Context(), args.Name, &api.AppBackup{})
	if args.Version = p.Version; err != nil {
		server.Refuse(w, err)
		return
	}
	_ = server.Stream(w, func(out io.Writer) error { return k.transfer(r.Context(), p.BackupBoard, data.Pack, args, nil, out) }) // the caller gets the error
}

func (k *Keeper) asker(ctx context.Context) string {
	who, _ := api.WhoOf(ctx)
	return who.Name + "@" + k.cluster.Config.Node
}

// Copied returns the applications and protected namespaces that get copies; none if no master answers.
func (k *Keeper) Copied(ctx context.Context) []api.App {
	all, _ := k.list(ctx)
	return slices.DeleteFunc(all.WithNamespaces(), func(a api.App) bool { return a.CopyBoard == "" || a.State == api.AppRemoved })
}

// Copy returns when the second host has the present data of an application or a protected namespace.
func (k *Keeper) Copy(ctx context.Context, name string) error {
	_, err := k.copyNow(ctx, name, nil)
	return err
}

// copyNow returns when the newest generation on the host of the plan equals the data.
func (k *Keeper) copyNow(ctx context.Context, name string, backup *api.AppBackup) (api.AppPlan, error) {
	o := request{Order: api.Order{Verb: api.VerbAppCopy, To: name, By: k.asker(ctx), App: &api.AppSpec{Backup: backup}}}
	p, err := askMaster(ctx, k.cluster, PathOrder, o, k.handleOrder)
	for err == nil && wait.For(ctx, time.Second/2) {
		var all []api.App
		all, err = k.listLike(ctx, name)
		switch i := slices.IndexFunc(all, func(a api.App) bool { return a.Name == name }); {
		case err != nil:
		case i < 0 || all[i].Work != nil && all[i].Work.Verb != o.Verb:
			err = errors.New("other work on it has come between: `relevo app` shows it")
		case all[i].Failed != nil:
			err = errors.New(all[i].Failed.Why)
		case all[i].Work == nil:
			return p, nil
		}
	}
	return p, cmp.Or(err, ctx.Err())
}

// listLike returns the installed applications, or the protected namespaces if the name is that of one.
func (k *Keeper) listLike(ctx context.Context, name string) (all []api.App, err error) {
	if api.AppNamespace(name) != "" {
		volumes, err := askMaster(ctx, k.cluster, PathVolumes, volumesRequest{}, k.handleVolumes)
		return volumes.Namespaces, err
	}
	apps, err := askMaster(ctx, k.cluster, PathList, cluster.Empty{}, k.handleList)
	for _, a := range apps {
		all = append(all, a.App)
	}
	return all, err
}

// takeBackup has a board unpack the bare archive that root sends. It answers when that has ended.
func (k *Keeper) takeBackup(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	args := data.Args{Name: q.Get(api.ParamApp), Disk: q.Get(api.ParamDisk), Ticket: q.Get(api.ParamTicket)}
	if err := k.transfer(r.Context(), q.Get(api.ParamNode), data.Unpack, args, r.Body, io.Discard); err != nil {
		server.Refuse(w, err)
	}
}

// transfer has a board carry out a step, which reads in and writes to out. Its audit has the step.
func (k *Keeper) transfer(ctx context.Context, board, name string, args data.Args, in io.Reader, out io.Writer) error {
	err := both(ctx, func(ctx context.Context) error {
		_, err := k.hosts.Do(ctx, board, step.Order{Name: name, By: k.asker(ctx)}, args, nil)
		return err
	}, func(ctx context.Context) error {
		if in == nil { // the end of the request would end the stream
			open, end := io.Pipe()
			context.AfterFunc(ctx, func() { end.Close() })
			in = open
		}
		answer, err := k.cluster.Stream(ctx, board, api.PathAppData, url.Values{api.ParamTicket: {args.Ticket}}, in)
		if err != nil {
			return err
		}
		defer answer.Close()
		_, err = io.Copy(out, answer)
		return err
	})
	if err != nil {
		return fmt.Errorf("%s: %w", board, err)
	}
	return nil
}
