package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// The agent of the host with the disk leads both ways of a backup, so the data passes no third host:
//
//	out   the master has a copy made → the host with that packs it ⇒ sendBackup → `relevo backup`
//	back  `relevo app restore --from` → receiveBackup ⇒ a host unpacks it → the master has it put in place

// planCopyForBackup chooses the host that makes the copy from which a backup is read: the copy target if it answers,
// else the primary.
func (d *Draft) planCopyForBackup() {
	if !d.requirePrimaryDisk() {
		return
	}
	record := d.Record
	switch {
	case !d.Hosts.Alive(record.Primary.Host):
		d.Refuse("%s, which has its data, does not answer", record.Primary.Host)
	case Usable(d.Hosts, record.CopyTarget.Host):
		d.Target = record.CopyTarget
	default:
		// A backup is still possible without a second host.
		d.Target = record.Primary
	}
	d.Plan.BackupBoard = d.Target.Host
	d.Plan.BackupDisk = d.Target.Disk
}

// planFromBackup chooses the host on which the data of a backup is restored, by default the primary, and warns of the
// writes that will be lost. It refuses the request while the pods may still run on an unreachable primary.
func (d *Draft) planFromBackup(ctx context.Context) error {
	if !d.requirePrimaryDisk() {
		return nil
	}
	record := d.Record
	backup := d.Request.App.Backup
	wantedHost := d.ApplyHostFlag(d.Request.App.On)
	hosts, err := d.Survey(ctx, record, steps.Args{})
	if err != nil {
		return err
	}
	// Find the primary by its Node name: after `relevo init --restore` a new host may have taken that Node over.
	primaryIndex := slices.IndexFunc(hosts, func(host plan.HostInfo) bool { return host.Node == record.Primary.Node })
	primaryFound := primaryIndex >= 0
	if !primaryFound && !d.Hosts.Alive(record.Primary.Host) && !d.controller.PrimaryIsOff(record) {
		d.refuseSilentPrimary(record)
		return nil
	}
	need := plan.Need{AppInfo: record.Release.Info, Size: backup.Bytes}
	if primaryFound && (wantedHost == "" || wantedHost == hosts[primaryIndex].Host) {
		wantedHost = hosts[primaryIndex].Host
		need.Memory = 0 // The workload's pod has already reserved its memory on this host.
	}
	for i := range hosts {
		hosts[i].Newest = nil // A backup needs its full size, so existing copies must not reduce the room needed.
	}
	var obstacles []string
	d.Target, obstacles = plan.ChooseHost(hosts, need, wantedHost, excludeNoHost)
	d.Plan.Obstacles = append(d.Plan.Obstacles, obstacles...)
	d.Warn("it starts from the backup, and lacks what was written since; the data that it has now is put aside")
	// Warn of claims that were protected only after the backup was made. nil: there is no other restore point to
	// suggest.
	d.warnOfClaimAges(backup.At, nil)
	d.RestoresFrom = backup.At
	if backup.Version != record.Release.Info.Version {
		d.Warn(fmt.Sprintf("the data was written by version %.40s, and %s gets it",
			backup.Version, record.Release.Info.Version))
	}
	return nil
}

// sendBackup makes a fresh copy of a workload's data, and streams it to `relevo backup` as an uncompressed archive.
func (s *Service) sendBackup(w http.ResponseWriter, r *http.Request) {
	args := steps.Args{Name: r.URL.Query().Get(api.ParamApp), Ticket: jobs.NewID()}
	// The empty AppBackup marks the copy as the source of a backup, so the result names its host (BackupBoard).
	result, err := s.copyNow(r.Context(), args.Name, &api.AppBackup{})
	args.Version = result.Version
	if err != nil {
		server.Refuse(w, err)
		return
	}
	_ = server.Stream(w, func(out io.Writer) error {
		return s.streamStep(r.Context(), result.BackupBoard, steps.Pack, args, nil, out)
	}) // Stream reports the error to the client.
}

// requester returns USER@HOST of the caller, for the audit log.
func (s *Service) requester(ctx context.Context) string {
	who, _ := api.WhoOf(ctx)
	return who.Name + "@" + s.cluster.Config.Node
}

// Copy returns when the second host has the present data of an application or a protected namespace.
func (s *Service) Copy(ctx context.Context, name string) error {
	_, err := s.copyNow(ctx, name, nil) // not for a backup
	return err
}

// copyNow asks the master to copy a workload's data, and polls until the copy has succeeded or failed. A non-nil backup
// marks the copy as the source of a backup; the returned plan then names the host that has the copy.
func (s *Service) copyNow(ctx context.Context, name string, backup *api.AppBackup) (api.AppPlan, error) {
	request := Request{
		Verb: api.VerbAppCopy, To: name, By: s.requester(ctx), App: &api.AppSpec{Backup: backup},
	}
	before, err := s.cluster.AgreedView(ctx)
	if err != nil {
		return api.AppPlan{}, err
	}
	result, err := AskMaster(ctx, s.cluster, PathOrder, request, s.handleOrder)
	if err != nil {
		return result, err
	}
	return result, AwaitCopy(ctx, name, s.statesOfKind, func() bool {
		now, err := s.cluster.AgreedView(ctx)
		return err == nil && now.Term == before.Term
	})
}

// ErrMasterChanged means that a copy has to be requested again.
var ErrMasterChanged = errors.New("the master may have changed during the copy, so its result is not known: try again")

// pollPatience is how long the master may fail to report on a copy. The copy continues meanwhile.
const pollPatience = 30 * time.Second

// AwaitCopy polls the status of a workload until its requested copy has succeeded or failed. sameTerm reports
// whether the master that took the request is still in office.
func AwaitCopy(ctx context.Context, name string, statesOfKind func(context.Context, string) ([]api.App, error), sameTerm func() bool) error {
	for wait.For(ctx, time.Second/2) {
		var states []api.App
		err := wait.Retry(ctx, pollPatience, func() (err error) {
			states, err = statesOfKind(ctx, name)
			return err
		})
		i := slices.IndexFunc(states, func(a api.App) bool { return a.Name == name })
		switch {
		case err != nil:
			return err
		case i < 0 || (states[i].Work != nil && states[i].Work.Verb != api.VerbAppCopy):
			return errors.New("another operation has interrupted the copy: check with `relevo app`")
		case states[i].Failed != nil:
			return errors.New(states[i].Failed.Why)
		case states[i].Work == nil && !sameTerm(): // A new master's replica may have lacked the request.
			return ErrMasterChanged
		case states[i].Work == nil: // The master saved the work before it answered, so no work means that it is done.
			return nil
		}
	}
	return ctx.Err()
}

// receiveBackup streams the archive in the request's body to a host, which unpacks it for a restore.
func (s *Service) receiveBackup(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	args := steps.Args{Name: q.Get(api.ParamApp), Disk: q.Get(api.ParamDisk), Ticket: q.Get(api.ParamTicket)}
	if err := s.streamStep(r.Context(), q.Get(api.ParamNode), steps.Unpack, args, r.Body, io.Discard); err != nil {
		server.Refuse(w, err)
	}
}

// streamStep runs a privileged step on a host while exchanging data with it: toStep is sent to the step, and the step's
// output is written to fromStep. toStep is nil for a step without input. args.Ticket pairs the stream with the step.
func (s *Service) streamStep(ctx context.Context, host, stepName string, args steps.Args, toStep io.Reader, fromStep io.Writer) error {
	runStep := func(ctx context.Context) error {
		_, err := runWhileUsable(ctx, s.Hosts, host, step.Order{Name: stepName, By: s.requester(ctx)}, args, nil)
		return err
	}
	exchangeData := func(ctx context.Context) error {
		if toStep == nil { // An empty request body would end the stream at once, so send a body that stays open.
			idleBody, bodyWriter := io.Pipe()
			context.AfterFunc(ctx, func() { bodyWriter.Close() })
			toStep = idleBody
		}
		response, err := s.cluster.Stream(ctx, host, api.PathAppData, url.Values{api.ParamTicket: {args.Ticket}}, toStep)
		if err != nil {
			return err
		}
		defer response.Close()
		_, err = io.Copy(fromStep, response)
		return err
	}
	if err := runBothEnds(ctx, runStep, exchangeData); err != nil {
		return fmt.Errorf("%s: %w", host, err)
	}
	return nil
}

// statesOfKind asks the master for the status of all workloads of the same kind as the named workload: either all
// applications or all protected namespaces.
func (s *Service) statesOfKind(ctx context.Context, name string) ([]api.App, error) {
	answerLocally := func(ctx context.Context, _ string, _ cluster.Empty) ([]api.App, error) {
		if controller := s.controller.Load(); controller != nil {
			return controller.workloadOf(name).States(kube.WithView(ctx))
		}
		return nil, ErrNotServing
	}
	if api.AppNamespace(name) == "" { // The name is an application's, not a protected namespace's.
		return AskMaster(ctx, s.cluster, PathApps, cluster.Empty{}, answerLocally)
	}
	list, err := AskMaster(ctx, s.cluster, PathVolumes, cluster.Empty{}, func(ctx context.Context, from string, in cluster.Empty) (list api.Volumes, err error) {
		list.Namespaces, err = answerLocally(ctx, from, in)
		return list, err
	})
	return list.Namespaces, err
}
