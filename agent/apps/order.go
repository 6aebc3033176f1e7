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
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/plaintext"
)

const (
	defaultEvery = time.Hour
	maxApps      = 24 // their list has to fit into one call
)

// draft is an order while it is planned.
type draft struct {
	*term
	request
	api.AppPlan
	s       *stored // as it will be; without a version if it is new
	to      plan.Place
	number  int // of the generation that a restore takes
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
	for range 4 {
		if p, err = t.orderOnce(ctx, r); !kube.IsConflict(err) {
			break
		}
	}
	return p, err
}

func (t *term) orderOnce(ctx context.Context, r request) (api.AppPlan, error) {
	s, err := t.load(ctx, r.To)
	if err != nil {
		return api.AppPlan{}, err
	}
	d := &draft{term: t, request: r, AppPlan: api.AppPlan{Name: r.To, Steps: []string{}}, s: cmp.Or(s, &stored{Record: plan.Record{Name: r.To, Every: defaultEvery}})}
	if s != nil && s.Work != nil && r.Verb == api.VerbAppStop && s.Work.CanStop() {
		return d.stopWork()
	}
	if err := d.plan(ctx); err != nil {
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
			d.Steps = plan.Steps(r.Verb)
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
		d.tend(d.Name)
	}
	return d.AppPlan, nil
}

func (d *draft) begin(ctx context.Context) (err error) {
	ctx = context.WithoutCancel(ctx) // the person may miss the passwords, but no half is left
	if d.s.version == "" {
		err = d.api.Apply(ctx, in(d.Name, ""), folder.NamespaceOf(d.Name, d.next.Level))
	}
	if err == nil && d.next != nil {
		err = d.saveRelease(ctx, d.Name, d.next.Number, d.objects)
	}
	if d.s.Begin(d.Verb, d.to, d.next, jobs.NewID()); err == nil {
		d.s.Work.Backup, d.s.Work.Number = d.App.Backup, d.number
		err = d.save(ctx, d.s)
	}
	d.tend(d.Name) // a write whose answer is lost may have arrived
	if err != nil {
		return fmt.Errorf("it may not have begun: %w; `relevo app` shows how it is", err)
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
	switch v := d.Verb; {
	case d.vip == "":
		d.refuse("applications are opened at the virtual IP, and this cluster has none: set candidate.vip in relevo.yaml")
	case !d.Admin && (d.Source != nil && (d.Source.Own || s.Release.Own) || strings.Contains(spec.On+spec.CopyOn, ":")):
		d.refuse("a folder in %s, and another disk, need an admin: use sudo", folder.Own)
	case s.Work != nil:
		d.refuse("relevo works on %s at this moment: `relevo app` shows how far it is", name)
	case v == api.VerbAppInstall && installed:
		d.refuse("%s is installed: `sudo relevo app update %s` changes it", name, name)
	case v != api.VerbAppInstall && s.version == "" || s.Removed && !slices.Contains([]api.Verb{api.VerbAppInstall, api.VerbAppPurge, api.VerbAppRemove, api.VerbAppRestore}, v):
		d.refuse("%s is not installed: `relevo app` lists what is", name)
	case (v == api.VerbAppInstall || v == api.VerbAppUpdate) && (d.Source == nil || d.Source.Name != name):
		return errors.New("the order has no folder")
	case v == api.VerbAppUpdate && s.Stopped:
		d.refuse("%s is stopped, so nobody would see whether the update works: `sudo relevo app start %s` first", name, name)
	case spec.Backup != nil:
		return d.planBackup(ctx)
	case s.version != "" && !d.alive(s.On.Board) && v != api.VerbAppStart && !d.boards(s.Record).Off[s.On.Board]:
		d.refuse("%s, where it may still run, does not answer: switch it on; or pull its plug and type `sudo relevo lost %s`", s.On.Board, s.On.Board)
	}
	if spec.Every != "" {
		var err error
		if s.Every, err = plaintext.Duration(spec.Every); err != nil || s.Every < time.Minute {
			d.refuse("%.30q is no time between two copies: give 1m or more, such as 15m or 1d", spec.Every)
		}
	}
	if len(d.Obstacles) > 0 {
		return nil
	}
	if s.Half != nil && (d.Verb == api.VerbAppStart || d.Verb == api.VerbAppMove) {
		d.Warnings = append(d.Warnings, "version "+s.Half.Info.Version+" may have changed the data that "+s.Release.Info.Version+" gets now")
	}
	switch d.Verb {
	case api.VerbAppInstall, api.VerbAppUpdate:
		if err := d.planRelease(ctx); err != nil {
			return err
		}
		return d.planBoards(ctx)
	case api.VerbAppMove, api.VerbAppCopy:
		return d.planBoards(ctx)
	case api.VerbAppRestore:
		d.planRestore(ctx)
	case api.VerbAppRemove, api.VerbAppPurge:
		return d.planRemoval(ctx)
	}
	return nil
}

// planRestore names the other generations, too: the newest may have the damage already.
func (d *draft) planRestore(ctx context.Context) {
	age := func(at time.Time) time.Duration { return d.cluster.Now().Sub(at).Round(time.Second) }
	var others []string
	var from time.Time
	for _, p := range d.s.Places {
		var f data.Facts
		if d.alive(p.Board) {
			_ = d.jobs.Ask(ctx, p.Board, data.Look, data.Args{Name: d.Name, Disk: p.Disk}, &f) // then it offers none
		}
		for _, n := range slices.Sorted(maps.Keys(f.Copies)) {
			name, c := fmt.Sprint(p.Board, "/", n), f.Copies[n]
			if others = append(others, fmt.Sprintf("%s (%v old, %d kB)", name, age(c.At), c.Size>>10)); strings.EqualFold(name, d.App.Copy) {
				d.to, d.number, from = p, n, c.At
			}
		}
	}
	choice := "--copy takes one of these: " + cmp.Or(strings.Join(others, ", "), "none")
	switch c := d.s.Copy; {
	case d.number != 0:
	case d.App.Copy != "":
		d.refuse("%.70q is no copy on a board that answers; %s", d.App.Copy, choice)
	case c == nil:
		d.refuse("no other board has a copy of its present data; %s", choice)
	case !d.alive(c.Place.Board):
		d.refuse("%s, which has its copy, does not answer: switch it on", c.Place.Board)
	default:
		d.to, from, d.Warnings = c.Place, copied(&d.s.Record, d.memoOf(d.Name)), append(d.Warnings, "a copy that was made after the damage has it, too; "+choice)
	}
	if d.to.Board != "" {
		d.Warnings = append(d.Warnings, fmt.Sprintf("it starts on %s from a copy that is %v old; %s puts its data aside", d.to.Board, age(from), d.s.On.Board))
	}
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

// named reads BOARD or BOARD:FOLDER, and notes the folder for that board.
func (d *draft) named(text string) string {
	board, disk, has := strings.Cut(text, ":")
	board = strings.ToLower(board)
	switch was := d.s.Disk(board); {
	case !has:
	case !data.ValidDisk(filepath.Clean(disk)) || board == "":
		d.refuse("%.100q names no board with a folder: write it as pi2:/mnt/usb", text)
	case board == d.s.On.Board && was != filepath.Clean(disk):
		d.refuse("its data on %s lies in %s: move it to another board, delete that folder, and move it back", board, data.Dir(d.Name, was))
	default:
		d.s.Remember(plan.Place{Board: board, Disk: filepath.Clean(disk)})
	}
	return board
}

// planBoards chooses where the application runs, and where its copies go.
func (d *draft) planBoards(ctx context.Context) error {
	s, fresh := d.s, d.s.version == ""
	on, copyOn := d.named(d.App.On), d.named(d.App.CopyOn)
	boards, err := d.survey(ctx, &s.Record)
	if err != nil || len(d.Obstacles) > 0 {
		return err
	}
	need, runs := s.Need(), s.On
	if d.next != nil {
		need.AppInfo = d.next.Info
	}
	var why []string
	switch {
	case fresh:
		s.On, why = d.firstBoard(boards, need, on, copyOn)
		runs = s.On
	case d.Verb == api.VerbAppMove:
		d.to, why = plan.Choose(boards, need, on, s.On.Board)
		if runs = d.to; !d.alive(s.On.Board) {
			why = []string{s.On.Board + " is off, so only its copy can move: `sudo relevo app restore " + d.Name + "`"}
		}
	case on != "" && on != s.On.Board:
		why = []string{fmt.Sprintf("its data lies on %s: `sudo relevo app move %s --to %s` moves it when it is installed", s.On.Board, d.Name, on)}
	case d.next != nil:
		more := plan.Need{AppInfo: need.AppInfo}
		if s.Runs() {
			more.Memory -= s.Release.Info.Memory
		}
		_, why = plan.Choose(boards, more, s.On.Board, "")
	}
	if d.Obstacles = append(d.Obstacles, why...); len(d.Obstacles) > 0 {
		return nil
	}
	if copyOn != "" || s.Second.Board == "" || d.Verb == api.VerbAppInstall && !s.Chosen && !d.alive(s.Second.Board) {
		second, why := plan.ChooseSecond(boards, need, copyOn, runs.Board)
		switch {
		case second.Board == "" && (copyOn != "" || d.Verb == api.VerbAppCopy):
			d.Obstacles = append(d.Obstacles, why...)
		case second.Board == "":
			d.Warnings = append(d.Warnings, "no other board can take its copies, so its data is lost with "+runs.Board+": "+strings.Join(why, "; "))
		case len(why) > 0:
			d.Warnings = append(d.Warnings, "it could not come back on "+second.Board+" now: "+why[0])
		}
		s.Second, s.Chosen = second, copyOn != ""
	}
	switch {
	case d.Verb == api.VerbAppCopy, d.Verb == api.VerbAppUpdate && d.alive(s.Second.Board):
		d.to = s.Second
	case d.Verb == api.VerbAppUpdate:
		d.to = s.On // for the way back
	}
	return nil
}

// firstBoard chooses the board of a new application. Data that an earlier installation has left is never passed over.
func (d *draft) firstBoard(boards []plan.Board, need plan.Need, on, copyOn string) (plan.Place, []string) {
	var with []string
	for _, b := range boards {
		if b.HasData {
			with = append(with, b.Board)
		}
	}
	if on == "" && len(with) > 1 {
		return plan.Place{}, []string{strings.Join(with, " and ") + " have data of " + d.Name + " from before: choose one with --on"}
	}
	if on == "" && len(with) == 1 {
		on = with[0]
	}
	if slices.Contains(with, on) {
		d.Warnings = append(d.Warnings, on+" has data of "+d.Name+" from before, which is used, with its accounts and passwords")
		d.logins = slices.DeleteFunc(d.logins, func(l api.AppLogin) bool {
			return slices.ContainsFunc(need.Questions, func(q api.AppQuestion) bool { return q.Once && same(q.Label, l.Label) })
		})
	}
	for _, board := range with {
		if board != on {
			d.Warnings = append(d.Warnings, board+" has data of "+d.Name+" from before, which is not used: --on "+board+" uses it")
		}
	}
	return plan.Choose(boards, need, on, copyOn)
}

// survey asks all members how they are for an application.
func (t *term) survey(ctx context.Context, r *plan.Record) (boards []plan.Board, err error) {
	nodes, err := t.api.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	pods, err := t.api.Pods(ctx, "", "")
	if err != nil {
		return nil, err
	}
	members := t.cluster.KnownMembers()
	boards = make([]plan.Board, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		b := &boards[i]
		b.Board, b.Disk, b.Master = m.Node, r.Disk(m.Node), m.Node == t.cluster.Config.Node
		switch {
		case t.cluster.Port.Guest(m.Node):
			b.Absent = "it is a guest, and gets no data"
		case m.Status != gossip.Alive:
			b.Absent = "it does not answer"
		default:
			wg.Go(func() {
				if err := t.jobs.Ask(ctx, m.Node, data.Look, data.Args{Name: r.Name, Disk: b.Disk}, &b.Facts); err != nil {
					b.Absent = err.Error()
				} else {
					describeNode(b, m.Addr, nodes, pods)
				}
			})
		}
	}
	wg.Wait()
	return boards, ctx.Err()
}

func describeNode(b *plan.Board, addr string, nodes []kube.Node, pods []kube.Pod) {
	i := slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Name == b.NodeName })
	if i < 0 {
		i = slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Address == addr })
	}
	if i < 0 {
		b.Absent = "it is no Node of Kubernetes"
		return
	}
	n := nodes[i]
	b.Node, b.Absent, b.Architecture, b.Unrequested = n.Name, n.Closed, n.Architecture, folder.Bytes(n.Memory)
	for _, p := range pods {
		for _, c := range p.Spec.Containers {
			if p.Spec.NodeName == n.Name {
				b.Unrequested -= folder.Bytes(c.Resources.Requests.Memory)
			}
		}
	}
}
