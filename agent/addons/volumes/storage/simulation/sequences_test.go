package simulation

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/scratch"
)

// operator types commands, and brings faults about.
type operator struct {
	*world
	*rand.Rand
	version  int
	hostPath string // of the application's next version
	backups  []datastore
	logs     map[string]string // of the volumes that the pod has had

	usualInterval bool // a first protect gets the default interval, and not an hour
}

func simulate(t *testing.T, seed uint64, fault string, script func(*operator)) (violation string) {
	synctest.Test(t, func(t *testing.T) {
		o := &operator{world: newWorld(t, fault), Rand: rand.New(rand.NewPCG(seed, 0)), version: 1, logs: map[string]string{}}
		script(o)
		violation = o.violation
	})
	return violation
}

func (o *operator) source() json.RawMessage {
	f := &folder.Folder{Name: appName, Level: folder.Restricted, Data: steps.Layout{UID: os.Getuid(), GID: os.Getgid()}}
	f.Version, f.Architectures = fmt.Sprint(o.version), []string{"arm64"}
	err := json.Unmarshal(fmt.Appendf(nil, `[
		{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "notes"}, "spec": {"ports": [{"name": "http", "nodePort": 30090}]}},
		{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "notes"}, "spec": {"template": {"spec": {
			"containers": [{"image": "notes:%d", "volumeMounts": [{"name": "h"}]}], "volumes": [{"name": "h", "hostPath": {"path": %q}}]}}}}]`,
		o.version, cmp.Or(o.hostPath, "/dev/ttyUSB0")), &f.Objects)
	if err != nil {
		o.t.Fatal(err)
	}
	text, _ := json.Marshal(f)
	return text
}

// volumeVerbs also lets the random commands for an application stand for those of a namespace.
var volumeVerbs = map[string]api.Verb{"protect": api.VerbVolumeProtect, "install": api.VerbVolumeProtect, "update": api.VerbVolumeProtect,
	"cancel": api.VerbAppStop, "unprotect": api.VerbVolumeUnprotect, "remove": api.VerbVolumeUnprotect}

// types runs a command line as it follows `sudo relevo`.
func (o *operator) types(line string) (api.AppPlan, error) {
	if line == "workloads protect --all" { // The world has one service.
		line = "volume protect " + api.AppPath(o.name)
	}
	if line == "workloads accept-loss" {
		_, err := o.service.Controller().AcceptLosses(o.t.Context())
		synctest.Wait()
		o.tell("%s: %v", line, err)
		return api.AppPlan{}, err
	}
	words := strings.Fields(line)
	if words[0] == "lost" {
		o.set(o.machine(words[1]), poweredOff) // "Pull its plug."
		o.tell("%s", line)
		o.Off[words[1]] = true
		o.control()
		return api.AppPlan{}, nil
	}
	if words[1] == "accept-loss" { // It is advised only for earlier data.
		name := api.NamespaceApp(strings.Replace(words[2], "/", ".", 1))
		r := o.record()
		_, err := o.service.Controller().AcceptNewStart(o.t.Context(), name, r.EarlierClaims())
		synctest.Wait()
		o.tell("%s: %v", line, err)
		return api.AppPlan{}, err
	}
	r := storage.Request{Verb: api.Verb("app-" + words[1]), To: words[2], App: &api.AppSpec{}, Admin: true, Source: o.source(), WholeHost: &o.hostNetwork}
	if words[0] == "volume" || o.isNamespace() && r.To == appName {
		r.To, r.Source = api.NamespaceApp(strings.Replace(r.To, "/", ".", 1)), nil
		r.Verb = cmp.Or(volumeVerbs[words[1]], r.Verb)
	}
	flags := flag.NewFlagSet(line, flag.PanicOnError)
	flags.StringVar(&r.App.On, "on", "", "")
	flags.StringVar(&r.App.On, "to", "", "")
	flags.StringVar(&r.App.CopyOn, "copy-on", "", "")
	flags.StringVar(&r.App.Copy, "copy", "", "")
	flags.StringVar(&r.Digest, "digest", "", "") // as a client that has shown the plan
	flags.BoolVar(&r.App.Purge, "purge", false, "")
	flags.BoolVar(&r.DryRun, "dry-run", false, "")
	flags.BoolVar(&r.App.AcceptEmpty, "accept-empty", false, "")
	flags.BoolVar(&r.App.WithoutHostPaths, "without-host-paths", false, "")
	flags.BoolVar(&r.App.AcceptBackupGap, "accept-backup-gap", false, "")
	flags.BoolVar(&r.App.DeleteAside, "delete-aside", false, "")
	flags.BoolVar(&r.App.AcceptLoss, "accept-loss", false, "")
	for name, list := range map[string]*[]string{"exclude": &r.App.Exclude, "include": &r.App.Include} {
		flags.Func(name, "", func(claim string) error {
			*list = append(*list, claim)
			return nil
		})
	}
	flags.StringVar(&r.App.FailoverWait, "failover-wait", "", "")
	flags.StringVar(&r.App.Every, "every", "", "")
	flags.StringVar(&r.App.MaxLoss, "max-loss", "", "")
	flags.BoolFunc("auto-failover", "", func(value string) error {
		r.App.AutoFailover = new(value == "true")
		return nil
	})
	r.App.InPlace = flags.Bool("in-place", false, "")
	flags.Parse(words[3:])
	isFirstProtect := r.Verb == api.VerbVolumeProtect && !o.hasRecord(r.To) && !o.hasRecord(api.NamespaceApp(api.AppNamespace(r.To)))
	if isFirstProtect && r.App.Every == "" && r.App.AutoFailover == nil && !o.usualInterval {
		r.App.Every = "1h" // Scenarios need writes that no copy has, and days that pass quickly.
	}
	p, err := o.service.Controller().Submit(o.t.Context(), r)
	synctest.Wait()
	o.tell("%s: %v", line, err)
	if err == nil && !r.DryRun {
		o.choseCopy = r.App.Copy+r.Digest != "" || o.record().Shrunk != nil
		o.mayDelete = slices.ContainsFunc(p.Goes, func(what string) bool { return strings.Contains(what, "older copies") })
	}
	return p, err
}

func (o *operator) hasRecord(name string) bool {
	names, _ := o.kind()(storage.Env{}).Names(name)
	return len(o.Objects[names.Record]) > 0
}

// must runs a command to its end.
func (o *operator) must(line string) {
	_, err := o.types(line)
	o.pass(time.Minute)
	if r := o.record(); err != nil || r.Work != nil || r.Failed != nil {
		o.violate("FAILED: %s: %v, %+v, %+v", line, err, r.Work, r.Failed)
	}
	o.write()
}

// set changes the state of a host. A master that is lost has a successor.
func (o *operator) set(h *machine, state hostState) {
	o.tell("%s %s", h.name, []string{"is up", "loses power", "is cut off", "leaves"}[state])
	h.state, h.heard = state, time.Now()
	switch state {
	case up:
		h.unseen = false
		h.kubeletBoot = h.boots
		o.startLeases(h)
		delete(o.Off, h.name)
		o.control()
	case poweredOff:
		o.crashLeases(h)
		os.Remove(h.leaseFile())
		h.fence = nil
		h.whole = wholeFence{}
		h.boots++
		o.kill(func(c *container) bool { return c.Node == h.name })
	}
	if o.master.state != up {
		o.failOver()
	}
}

func (o *operator) failOver() {
	o.endTerm()
	voters := slices.DeleteFunc(slices.Clone(o.machines[:3]), func(h *machine) bool { return h.state != up })
	o.beginTerm(voters[o.IntN(len(voters))])
}

func (o *operator) backUp() {
	o.tell("backup %d", len(o.backups))
	o.backups = append(o.backups, o.clone())
}

func (o *operator) restoreCluster(backup int) {
	o.tell("restore of backup %d", backup)
	var installed []string
	if o.backups[backup].Objects[o.names().Record] != "" {
		installed = []string{o.name}
	}
	done := o.service.HoldData(o.t.Context(), installed)
	o.endTerm()
	// Nothing holds the data of an unprotected volume, so its forgotten pod may overlap with the backup's.
	if o.isNamespace() {
		o.kill(func(c *container) bool { return !c.mounts(o.machine(c.Node).glob("held/*")) })
	}
	o.switchVolume(func() { o.datastore = o.backups[backup].clone() })
	maps.DeleteFunc(o.Off, func(node string, _ bool) bool { return o.machine(node).state == up })
	o.control()
	o.pass(2 * time.Second) // The kubelets are quicker than the reconciler.
	o.beginTerm(o.master)
	done(true)
	o.pass(2 * time.Second)
}

func (o *operator) away(hosts []*machine, states ...hostState) bool {
	return slices.ContainsFunc(hosts, func(h *machine) bool { return slices.Contains(states, h.state) })
}

// act does one random thing. Commands may be refused.
func (o *operator) act() {
	h := o.machines[o.IntN(4)]
	if on := o.record().Primary.Host; on != "" && o.IntN(3) == 0 {
		h = o.machine(on)
	}
	mayFail := h.state == up && (h.name == "n4" || !o.away(o.machines[:3], poweredOff, cutOff, left)) // The quorum holds.
	switch dice := o.IntN(24); {
	case dice < 2:
		o.copyNow()
	case dice < 5:
		o.types("app move notes --to " + h.name)
	case dice < 7:
		o.version++
		o.types("app update notes")
	case dice < 9:
		o.backUp()
	case dice < 12 && len(o.backups) > 0 && !o.away(o.machines, cutOff, left): // Nothing can hold the data on such a host.
		o.restoreCluster(o.IntN(len(o.backups)))
	case dice == 12:
		o.restoreCopy()
	case dice == 13:
		o.types("app " + []string{"stop", "remove"}[o.IntN(2)] + " notes")
	case dice == 14:
		o.bringUp()
	case dice == 15:
		o.tell("the master's agent crashes")
		o.failOver()
	case dice == 16:
		o.breakAt, h.tight = 1+o.IntN(400), !h.tight
	case dice == 17 && mayFail: // a reboot
		o.set(h, poweredOff)
		o.pass(30 * time.Second)
		o.set(h, up)
	case dice == 18 && mayFail:
		o.set(h, []hostState{poweredOff, cutOff, left}[o.IntN(3)])
	case dice > 18 && dice < 22 && (mayFail || h.state != up):
		o.types("lost " + h.name)
	case h.state != up:
		o.set(h, up)
	}
}

func (o *operator) copyNow() {
	if _, err := o.types("app copy notes"); err != nil {
		return
	}
	o.pass(5 * time.Second)
	if r := o.record(); r.Work == nil && r.Failed == nil && len(o.activated) == 0 {
		o.copied = o.written
	}
}

func (o *operator) restoreCopy() {
	p, _ := o.types("app restore notes --dry-run")
	p.Copies = slices.DeleteFunc(p.Copies, func(c api.AppCopy) bool { return c.Aside }) // They may be of half an update.
	if len(p.Copies) == 0 || o.IntN(2) == 0 {
		o.types("app restore notes")
		return
	}
	o.types("app restore notes --copy " + p.Copies[o.IntN(len(p.Copies))].Name)
}

func (o *operator) bringUp() {
	switch r := o.record(); {
	case r.Name == "" || r.Removed:
		if broken(o.version) {
			o.version++
		}
		o.types("app install notes")
	case r.Stopped && r.PendingRelease == nil:
		o.types("app start notes")
	case r.Stopped:
		o.types("app restore notes --in-place")
	}
}

var advised = regexp.MustCompile("`sudo relevo ([^`A-Z]+)`|(?:switch|let) (n.) (?:on|join)")

// heal follows the advice of the status until the application runs and has a copy.
func (o *operator) heal() {
	var all []api.App
	for range 20 {
		o.pass(150 * time.Second)
		all, _ = o.states()
		problems := o.service.Problems()
		switch {
		case o.violation != "":
			return
		case len(problems) > 0 && problems[0].Code != api.CodeVolumeUnprotected:
			o.follow(problems[0].Why + ": " + problems[0].Do)
		case len(all) > 0 && all[0].State == api.AppRunning && all[0].CopyBoard != "":
			return
		case o.away(o.machines, poweredOff, cutOff, left): // The status reports these hosts, too.
			for _, h := range o.machines {
				o.set(h, up)
			}
		default:
			o.bringUp()
		}
	}
	o.violate("NOT HEALTHY: %+v", all)
}

// follow takes one of the ways that a message names.
func (o *operator) follow(advice string) {
	o.tell("advice: %s", advice)
	ways := advised.FindAllStringSubmatch(advice, -1)
	if len(ways) == 0 {
		o.violate("NO ADVICE")
		return
	}
	if broken(o.version) {
		o.version++
	}
	way := ways[o.IntN(len(ways))]
	if strings.Contains(advice, "accept-loss") && !o.isNamespace() { // What was put aside may be of half an update.
		way = ways[len(ways)-1]
	}
	if way[2] != "" {
		o.set(o.machine(way[2]), up)
		return
	}
	_, err := o.types(way[1])
	if err != nil && strings.Contains(err.Error(), " --in-place") { // The plan asks before it deletes.
		_, err = o.types(advised.FindStringSubmatch(err.Error())[1])
	}
	if err != nil {
		o.violate("ADVICE REFUSED")
	}
}

func randomSequence(o *operator) {
	if o.IntN(4) == 0 {
		o.backUp()
	}
	o.must("app install notes")
	for n := 0; n < 40 && o.violation == ""; n++ {
		o.act()
		for range []int{1 + o.IntN(12), 30}[o.IntN(2)] { // Half of the time the next thing interrupts this one.
			o.pass(time.Second)
			if o.IntN(8) == 0 {
				o.write()
			}
		}
		o.checkDisks()
		if o.IntN(12) == 0 {
			o.heal()
		}
	}
	o.heal()
}

// TestSequences runs random commands and faults against the real reconciler, the real steps and real directories.
func TestSequences(t *testing.T) {
	for seed := range scratch.Seeds(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			if violation := simulate(t, seed, "", randomSequence); violation != "" {
				t.Error(violation)
			}
		})
	}
}

func TestSequencesFindFaults(t *testing.T) {
	for fault, want := range map[string]string{activationDeletes: "^COPIES DELETED", noWitnesses: "^(WRONG DATA|OLD IMAGE|OLD COPY)", noHold: "^(TWO WRITERS|OLD IMAGE)"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(100) {
				if regexp.MustCompile(want).MatchString(simulate(t, seed, fault, randomSequence)) {
					return
				}
			}
			t.Error("no sequence has found it")
		})
	}
}
