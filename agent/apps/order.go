package apps

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	defaultEvery   = time.Hour
	consultTimeout = 10 * time.Second
	maxApps        = 24 // their list has to fit into one call
)

// draft is an order while it is planned.
type draft struct {
	*term
	request
	api.AppPlan
	s       *stored // as it will be; without a version if it is new
	to      plan.Place
	from    plan.Source
	next    *plan.Release
	objects []folder.Object
	logins  []api.AppLogin
	idle    bool // nothing is to do
}

func (d *draft) refuse(format string, args ...any) {
	d.Obstacles = append(d.Obstacles, fmt.Sprintf(format, args...))
}

func same(a, b any) bool {
	x, errX := json.Marshal(a)
	y, errY := json.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// order plans an order, and begins it unless it is a dry run. If a copy has changed the record meanwhile, it plans again.
func (t *term) order(ctx context.Context, r request) (p api.AppPlan, err error) {
	t.ordering.Lock()
	defer t.ordering.Unlock()
	if t.suspended.Load() {
		return p, errNoTerm
	}
	// A plan must not rest on a record that a restore has turned back.
	for begin := time.Now(); t.unconsulted(r.To) && time.Since(begin) < consultTimeout && wait.For(ctx, 100*time.Millisecond); {
	}
	for range 4 {
		if p, err = t.orderOnce(ctx, r); !kube.IsConflict(err) {
			break
		}
	}
	return p, err
}

func (t *term) unconsulted(name string) bool {
	m := t.memoOf(name)
	return m.interrupt != nil && !m.consulted
}

func (t *term) orderOnce(ctx context.Context, r request) (api.AppPlan, error) {
	s, err := t.load(ctx, r.To)
	if err != nil {
		return api.AppPlan{}, err
	}
	d := &draft{term: t, request: r, AppPlan: api.AppPlan{Name: r.To, Steps: []string{}}, s: s}
	replacesWait := slices.Contains([]api.Verb{api.VerbAppStop, api.VerbAppRestore, api.VerbAppRemove, api.VerbAppPurge}, r.Verb)
	if s.Namespace() != "" { // Its pods may never become ready, for reasons of their own.
		replacesWait = r.Verb != api.VerbAppStop
	}
	if s.Work != nil && s.Work.OnlyWaits() && replacesWait {
		s.Work = nil
	}
	if s.Work != nil && r.Verb == api.VerbAppStop && s.Work.CanStop() {
		return d.stopWork()
	}
	if err := d.plan(ctx); err != nil {
		return api.AppPlan{}, err
	}
	if err := d.checkHostPaths(ctx); err != nil {
		return api.AppPlan{}, err
	}
	release := cmp.Or(d.next, &d.s.Release)
	d.Version = release.Info.Version
	if on := cmp.Or(d.moveTo(), d.s.On); len(d.Obstacles) == 0 {
		d.Board, d.Folder, d.CopyBoard = on.Board, dataFolder(d.Name, on), d.s.Second.Board
		if d.CopyBoard == on.Board {
			d.CopyBoard = d.s.On.Board
		}
		if d.URL, d.ByAddress = release.Address.URLs(t.vip); !d.idle {
			d.Steps = plan.Steps(d.Verb)
		}
	}
	text, _ := json.Marshal([]any{r.Verb, r.App, release.Sum, d.Board, d.CopyBoard, d.Makes, d.ByHand, d.Goes, d.Steps}) // of strings: it cannot fail
	sum := sha256.Sum256(text)
	switch d.AppPlan.Digest = hex.EncodeToString(sum[:8]); {
	case r.DryRun:
	case len(d.Obstacles) > 0:
		err = errors.New("nothing was begun: " + d.Obstacles[0])
	case r.Digest != "" && r.Digest != d.AppPlan.Digest:
		err = errors.New("nothing was begun, since something has changed after the plan was made: ask for it again")
	case !d.idle:
		err = d.begin(ctx)
	}
	return d.AppPlan, err
}

func (d *draft) moveTo() plan.Place {
	if d.Verb == api.VerbAppMove || d.Verb == api.VerbAppRestore {
		return d.to
	}
	return plan.Place{}
}

func (d *draft) stopWork() (api.AppPlan, error) {
	d.Steps, d.Warnings = []string{plan.Stop}, []string{"this ends its " + strings.TrimPrefix(string(d.s.Work.Verb), "app-") + ", and brings back how it was before"}
	if !d.DryRun {
		d.mu.Lock()
		if a := d.apps[d.Name]; a != nil {
			a.stopBy = d.By
		}
		d.mu.Unlock()
		d.enqueue(d.Name)
	}
	return d.AppPlan, nil
}

func (d *draft) begin(ctx context.Context) (err error) {
	ctx = context.WithoutCancel(ctx) // the person may miss the passwords, but no half is left
	if d.Verb == api.VerbVolumeProtect || d.Verb == api.VerbVolumeUnprotect {
		if !d.automatic {
			defer wait.Wake(d.volumesChanged)
		}
		accepted := d.Verb == api.VerbVolumeUnprotect
		if err := d.noteAccepted(ctx, d.s.Namespace(), accepted); err != nil || accepted && d.s.version == "" {
			return err
		}
	} else if d.s.version == "" {
		err = d.api.Apply(ctx, in(d.Name, ""), folder.NamespaceOf(d.Name, d.next.Level))
	}
	if err == nil && d.next != nil {
		err = d.saveRelease(ctx, d.Name, d.next.Number, d.objects)
	}
	if d.s.Begin(d.Verb, d.to, d.next, jobs.NewID()); err == nil {
		d.s.Work.Backup, d.s.Work.Source, d.s.Work.AcceptEmpty = d.App.Backup, d.from, d.App.AcceptEmpty
		if w := d.s.Work; d.App.Purge && d.Verb == api.VerbVolumeUnprotect {
			w.Steps = slices.Insert(w.Steps, len(w.Steps)-1, plan.Purge)
		}
		err = d.save(ctx, d.s)
	}
	d.enqueue(d.Name) // a write whose answer is lost may have arrived
	if err != nil {
		return fmt.Errorf("it may not have begun: %w; %s shows how it is", err, api.AppCommand("", d.Name))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.failed, d.Name)
	d.Logins = d.logins
	return nil
}

func (d *draft) plan(ctx context.Context) error {
	s, spec, name := d.s, d.App, d.Name
	installed := s.version != "" && !s.Removed
	isApp := s.Namespace() == ""
	switch v := d.Verb; {
	case d.vip == "" && isApp:
		d.refuse("applications are opened at the virtual IP, and this cluster has none: set candidate.vip in relevo.yaml")
	case !d.Admin && (d.Source != nil && (d.Source.Own || s.Release.Own) || strings.Contains(spec.On+spec.CopyOn, ":")):
		d.refuse("a folder in %s, and another disk, need an admin: use sudo", folder.Own)
	case !d.Admin && spec.InPlace != nil:
		d.refuse("deleting copies needs an admin: use sudo")
	case s.Work != nil:
		d.refuse("relevo works on %s at this moment: %s shows how far it is", name, api.AppCommand("", name))
	case !isApp: // planNamespace knows what it takes.
	case v == api.VerbAppInstall && installed:
		d.refuse("%s is installed: `sudo relevo app update %s` changes it", name, name)
	case v != api.VerbAppInstall && s.version == "" || s.Removed && !slices.Contains([]api.Verb{api.VerbAppInstall, api.VerbAppPurge, api.VerbAppRemove, api.VerbAppRestore}, v):
		d.refuse("%s is not installed: `relevo app` lists what is", name)
	case (v == api.VerbAppInstall || v == api.VerbAppUpdate) && (d.Source == nil || d.Source.Name != name):
		return errors.New("the order has no folder")
	case v == api.VerbAppUpdate && s.Stopped && s.Half == nil:
		d.refuse("%s is stopped, so nobody would see whether the update works: `sudo relevo app start %s` first", name, name)
	case s.Half != nil && (v == api.VerbAppCopy || v == api.VerbAppMove): // Its data would displace the good copy.
		d.refuse("%s", halfUpdated(name))
	}
	needsHost := s.version != "" && spec.Backup == nil && d.Verb != api.VerbAppStart && d.Verb != api.VerbAppStop && (isApp || len(s.Claims) > 0)
	if len(d.Obstacles) == 0 && needsHost && !d.alive(s.On.Board) && !d.boards(s.Record).Off[s.On.Board] {
		d.refuse("%s, where it may still run, does not answer: switch it on; or pull its plug and type `sudo relevo lost %s`", s.On.Board, s.On.Board)
	}
	if len(d.Obstacles) == 0 && !isApp {
		if err := d.planNamespace(ctx); err != nil {
			return err
		}
	}
	if len(d.Obstacles) == 0 && spec.Backup != nil {
		return d.planBackup(ctx)
	}
	if spec.Every != "" {
		var err error
		if s.Every, err = plaintext.Duration(spec.Every); err != nil || s.Every < time.Minute {
			d.refuse("%.30q is no time between two copies: give 1m or more, such as 15m or 1d", spec.Every)
		}
	}
	if spec.InPlace != nil && d.Verb == api.VerbAppCopy {
		s.InPlace = *spec.InPlace
	}
	if len(d.Obstacles) > 0 {
		return nil
	}
	if s.Half != nil && d.Verb == api.VerbAppStart {
		d.Warnings = append(d.Warnings, "version "+s.Half.Info.Version+" may have changed the data that "+s.Release.Info.Version+" gets now")
	}
	switch d.Verb {
	case api.VerbAppInstall, api.VerbAppUpdate:
		if installed {
			d.checkData(ctx)
		}
		if err := d.planRelease(ctx); err != nil {
			return err
		}
		return d.planBoards(ctx)
	case api.VerbAppMove, api.VerbAppCopy:
		return d.planBoards(ctx)
	case api.VerbAppRestore:
		return d.planRestore(ctx)
	case api.VerbAppStart:
		d.checkData(ctx)
	case api.VerbAppRemove, api.VerbAppPurge:
		return d.planRemoval(ctx)
	}
	return nil
}

func (d *draft) planRemoval(ctx context.Context) error {
	objects, err := d.term.objects(ctx, d.Name, &d.s.Release)
	for _, o := range objects {
		if !o.Kept() && !d.s.Removed {
			d.Goes = append(d.Goes, o.Ref())
		}
	}
	purge := d.Verb == api.VerbAppPurge
	for _, p := range d.s.Places {
		where := data.Dir(d.Name, p.Disk) + " on " + p.Board
		switch {
		case purge && d.alive(p.Board):
			d.Goes = append(d.Goes, where)
		case purge:
			d.Stays = append(d.Stays, where+", which does not answer: delete it there by hand")
		default:
			d.Stays = append(d.Stays, where)
		}
	}
	if namespace := "the namespace " + folder.Namespace(d.Name) + ", with its answers and passwords"; purge {
		d.Goes = append(d.Goes, namespace)
	} else {
		d.Stays = append(d.Stays, namespace)
	}
	return err
}
