package apps

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
)

// named reads BOARD or BOARD:FOLDER, and notes the folder for that board.
func (d *draft) named(text string) string {
	board, disk, has := strings.Cut(text, ":")
	board = strings.ToLower(board)
	switch was := d.s.Disk(board); {
	case !has:
	case !data.ValidDisk(filepath.Clean(disk)) || board == "":
		d.refuse("%.100q names no host with a folder: write it as pi2:/mnt/usb", text)
	case board == d.s.On.Board && was != filepath.Clean(disk):
		d.refuse("its data on %s lies in %s: move it to another host, delete that folder, and move it back", board, data.Dir(d.Name, was))
	default:
		d.s.Remember(plan.Place{Board: board, Disk: filepath.Clean(disk)})
	}
	return board
}

// planBoards chooses where the application runs, and where its copies go.
func (d *draft) planBoards(ctx context.Context) error {
	s, fresh := d.s, d.s.version == ""
	on, copyOn := d.named(d.App.On), d.named(d.App.CopyOn)
	boards, err := d.survey(ctx, &s.Record, data.Args{})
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
		s.On, why = d.firstBoard(boards, need, on, copyOn, d.formerHost(ctx))
		runs = s.On
	case d.Verb == api.VerbAppMove:
		d.to, why = plan.Choose(boards, need, cmp.Or(on, s.Second.Board), s.On.Board)
		if on == "" && why != nil {
			d.to, why = plan.Choose(boards, need, "", s.On.Board)
		}
		if runs = d.to; !d.alive(s.On.Board) {
			why = []string{s.On.Board + " is off, so only its copy can move: " + restoreCommand(d.Name, "")}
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
			d.Warnings = append(d.Warnings, "no other host can take its copies, so its data is lost with "+runs.Board+": "+strings.Join(why, "; "))
		case len(why) > 0:
			d.Warnings = append(d.Warnings, "it could not come back on "+second.Board+" now: "+why[0])
		}
		s.Second, s.Chosen = second, copyOn != ""
	}
	for _, b := range boards {
		if b.Caveat != "" && (b.Board == runs.Board || b.Board == s.Second.Board) {
			d.Warnings = append(d.Warnings, "on "+b.Board+", "+b.Caveat)
		}
		if b.Board == s.Second.Board && d.Verb == api.VerbAppCopy && s.InPlace {
			d.Warnings = append(d.Warnings, "if "+runs.Board+" is lost and "+b.Board+" has no room for the data beside its copies, the older copies are deleted")
		}
	}
	switch {
	case d.Verb == api.VerbAppMove:
		d.planMove(boards, need.Size)
	case d.Verb == api.VerbAppCopy, d.Verb == api.VerbAppUpdate && d.alive(s.Second.Board):
		d.to = s.Second
	case d.Verb == api.VerbAppUpdate:
		d.to = s.On // for the way back
	}
	return nil
}

// formerHost returns where the disks say that an earlier installation has its data. The new record has to outrank that one's.
func (d *draft) formerHost(ctx context.Context) string {
	states := map[string]witness{}
	d.loadStates(ctx, d.Name, reachable(d.hosts), states)
	latest := latestState(states, d.s.stamp.Revision)
	d.s.stamp.Epoch = d.hosts.Now().UnixMilli()
	d.s.stamp.Outrank(latest.Revision)
	w := decodeTestimony(d.Name, latest)
	if w == nil {
		return ""
	}
	for _, p := range w.Record.Places {
		if !d.s.HasPlace(p.Board) {
			d.s.Remember(p)
		}
	}
	if version := w.Record.Release.Info.Version; d.next != nil && older(d.next.Info.Version, version) {
		d.Warnings = append(d.Warnings, "the data was written by version "+version+", and "+d.next.Info.Version+" gets it")
	}
	return w.Record.On.Board
}

// firstBoard chooses the board of a new application. Data that an earlier installation has left is never passed over.
func (d *draft) firstBoard(boards []plan.Board, need plan.Need, on, copyOn, former string) (plan.Place, []string) {
	var with []string
	for _, b := range boards {
		if b.HasData {
			with = append(with, b.Board)
		}
	}
	if on == "" && former != "" && !d.alive(former) {
		return plan.Place{}, []string{former + ", which has the data of " + d.Name + " from before, does not answer: switch it on; or choose another host with --on"}
	}
	if on == "" && slices.ContainsFunc(boards, func(b plan.Board) bool { return b.Board == former && (b.HasData || b.Absent != "" || b.Unfit != "") }) {
		on = former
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
	if i := slices.IndexFunc(boards, func(b plan.Board) bool { return b.Newest != nil }); i >= 0 && len(with) == 0 {
		d.Warnings = append(d.Warnings, d.Name+" starts empty, and "+boards[i].Board+" has copies from before: afterwards "+restoreCommand(d.Name, " --dry-run")+" lists them")
	}
	for _, board := range with {
		if board != on {
			d.Warnings = append(d.Warnings, board+" has data of "+d.Name+" from before, which is not used: --on "+board+" uses it")
		}
	}
	return plan.Choose(boards, need, on, copyOn)
}

// survey asks all members how they are for an application.
func (t *term) survey(ctx context.Context, r *plan.Record, look data.Args) (boards []plan.Board, err error) {
	nodes, err := t.api.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	pods, err := t.api.Pods(ctx, "", "")
	if err != nil {
		return nil, err
	}
	members := t.hosts.KnownMembers()
	boards = make([]plan.Board, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		b := &boards[i]
		b.Board, b.Disk, b.Master = m.Node, r.Disk(m.Node), m.Node == t.hosts.Self()
		switch {
		case t.hosts.IsGuest(m.Node):
			b.Absent = "it is a guest, and gets no data"
		case m.Status != gossip.Alive:
			b.Absent = "it does not answer"
		default:
			wg.Go(func() {
				args := look
				args.Name, args.Disk = r.Name, b.Disk
				if err := t.hosts.Ask(ctx, m.Node, data.Look, args, &b.Facts); err != nil {
					b.Absent = err.Error()
				} else {
					describeNode(b, m.Addr, nodes, pods)
				}
			})
		}
	}
	wg.Wait()
	if r.Namespace() != "" {
		return boards, t.excludeMisfits(ctx, r, boards, nodes)
	}
	return boards, ctx.Err()
}

const notANode = "it is no Node of Kubernetes; with k3s, `sudo relevo deploy k3s` makes it one"

func describeNode(b *plan.Board, addr string, nodes []kube.Node, pods []kube.Pod) {
	i := slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Name == b.NodeName })
	if i < 0 {
		i = slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Address == addr })
	}
	if i < 0 {
		b.Absent = notANode
		return
	}
	n := nodes[i]
	b.Node, b.Absent, b.Architecture, b.Unrequested = n.Name, n.Closed, n.Architecture, folder.Bytes(n.Memory)
	for _, p := range pods {
		if p.Spec.NodeName == n.Name {
			b.Unrequested -= requestedMemory(p)
		}
	}
}

func requestedMemory(p kube.Pod) (bytes int64) {
	for _, c := range p.Spec.Containers {
		bytes += folder.Bytes(c.Resources.Requests.Memory)
	}
	return bytes
}
