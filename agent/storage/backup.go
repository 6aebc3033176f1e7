package storage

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
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/wait"
)

// The agent of the host with the disk leads both ways of a backup, so the data passes no third host:
//
//	out   the master has a copy made → the host with that packs it ⇒ sendBackup → `relevo backup`
//	back  `relevo app restore --from` → takeBackup ⇒ a host unpacks it → the master has it put in place

func (d *Draft) planCopyForBackup() {
	switch record := d.Record; {
	case !d.Hosts.Alive(record.On.Host):
		d.Refuse("%s, which has its data, does not answer", record.On.Host)
	case d.Hosts.Alive(record.Second.Host):
		d.Target = record.Second
	default:
		d.Target = record.On
	}
	d.Plan.BackupBoard, d.Plan.BackupDisk = d.Target.Host, d.Target.Disk
}

func (d *Draft) planFromBackup(ctx context.Context) error {
	record, b, on := d.Record, d.Request.App.Backup, d.ParseHost(d.Request.App.On)
	hosts, err := d.Survey(ctx, record, steps.Args{})
	if err != nil {
		return err
	}
	// After `relevo init --restore` a new host may be the Node that the old one was.
	heir := slices.IndexFunc(hosts, func(o plan.HostInfo) bool { return o.Node == record.On.Node })
	if heir < 0 && !d.Hosts.Alive(record.On.Host) && !d.controller.IsOff(record) {
		d.Refuse("%s, where it may still run, does not answer: switch it on; or pull its plug and type `sudo relevo lost %[1]s`", record.On.Host)
		return nil
	}
	need := plan.Need{AppInfo: record.Release.Info, Size: b.Bytes}
	if heir >= 0 && (on == "" || on == hosts[heir].Host) {
		on, need.Memory = hosts[heir].Host, 0 // its pod has that already
	}
	for i := range hosts {
		hosts[i].Newest = nil // a backup shares no file with a copy
	}
	var why []string
	d.Target, why = plan.Choose(hosts, need, on, "")
	d.Plan.Obstacles = append(d.Plan.Obstacles, why...)
	d.Plan.Warnings = append(d.Plan.Warnings, "it starts from the backup, and lacks what was written since; the data that it has now is put aside")
	d.warnOfClaimAges(b.At, nil)
	if b.Version != record.Release.Info.Version {
		d.Plan.Warnings = append(d.Plan.Warnings, fmt.Sprintf("the data was written by version %.40s, and %s gets it", b.Version, record.Release.Info.Version))
	}
	return nil
}

// sendBackup answers root with a bare archive of an application's data as it is now.
func (k *Keeper) sendBackup(w http.ResponseWriter, r *http.Request) {
	args := steps.Args{Name: r.URL.Query().Get(api.ParamApp), Ticket: jobs.NewID()}
	p, err := k.copyNow(r.Context(), args.Name, &api.AppBackup{})
	if args.Version = p.Version; err != nil {
		server.Refuse(w, err)
		return
	}
	_ = server.Stream(w, func(out io.Writer) error { return k.transfer(r.Context(), p.BackupBoard, steps.Pack, args, nil, out) }) // the caller gets the error
}

func (k *Keeper) asker(ctx context.Context) string {
	who, _ := api.WhoOf(ctx)
	return who.Name + "@" + k.cluster.Config.Node
}

// Copy returns when the second host has the present data of an application or a protected namespace.
func (k *Keeper) Copy(ctx context.Context, name string) error {
	_, err := k.copyNow(ctx, name, nil)
	return err
}

// copyNow returns when the newest generation on the host of the plan equals the data.
func (k *Keeper) copyNow(ctx context.Context, name string, backup *api.AppBackup) (api.AppPlan, error) {
	o := Request{Order: api.Order{Verb: api.VerbAppCopy, To: name, By: k.asker(ctx), App: &api.AppSpec{Backup: backup}}}
	p, err := AskMaster(ctx, k.cluster, PathOrder, o, k.handleOrder)
	for err == nil && wait.For(ctx, time.Second/2) {
		var all []api.App
		all, err = k.statesLike(ctx, name)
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

// takeBackup has a host unpack the bare archive that root sends. It answers when that has ended.
func (k *Keeper) takeBackup(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	args := steps.Args{Name: q.Get(api.ParamApp), Disk: q.Get(api.ParamDisk), Ticket: q.Get(api.ParamTicket)}
	if err := k.transfer(r.Context(), q.Get(api.ParamNode), steps.Unpack, args, r.Body, io.Discard); err != nil {
		server.Refuse(w, err)
	}
}

// transfer has a host carry out a step, which reads in and writes to out. Its audit has the step.
func (k *Keeper) transfer(ctx context.Context, host, name string, args steps.Args, in io.Reader, out io.Writer) error {
	err := both(ctx, func(ctx context.Context) error {
		_, err := k.Hosts.Do(ctx, host, step.Order{Name: name, By: k.asker(ctx)}, args, nil)
		return err
	}, func(ctx context.Context) error {
		if in == nil { // the end of the request would end the stream
			open, end := io.Pipe()
			context.AfterFunc(ctx, func() { end.Close() })
			in = open
		}
		answer, err := k.cluster.Stream(ctx, host, api.PathAppData, url.Values{api.ParamTicket: {args.Ticket}}, in)
		if err != nil {
			return err
		}
		defer answer.Close()
		_, err = io.Copy(out, answer)
		return err
	})
	if err != nil {
		return fmt.Errorf("%s: %w", host, err)
	}
	return nil
}

// statesLike asks the master for the states of a workload and the others of its kind. Released masters have a call for each kind.
func (k *Keeper) statesLike(ctx context.Context, name string) ([]api.App, error) {
	local := func(ctx context.Context, _ string, _ cluster.Empty) ([]api.App, error) {
		if t := k.term.Load(); t != nil {
			return t.workload(name).States(ctx)
		}
		return nil, ErrNoTerm
	}
	if api.AppNamespace(name) == "" {
		return AskMaster(ctx, k.cluster, PathApps, cluster.Empty{}, local)
	}
	list, err := AskMaster(ctx, k.cluster, PathVolumes, cluster.Empty{}, func(ctx context.Context, from string, in cluster.Empty) (list api.Volumes, err error) {
		list.Namespaces, err = local(ctx, from, in)
		return list, err
	})
	return list.Namespaces, err
}
