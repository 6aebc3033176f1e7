// Package steps has the steps of the root unit that touch the data of workloads: it creates their directories, copies
// them to another host, and puts a copy in place.
//
// On each host an application has one directory, [Root]/NAME, which may be a link to another disk:
//
//	data/               what its pods mount; only the host that runs it has this
//	held/               the same during a restore of the cluster, when no new pod may mount it
//	data.new/           a copy on its way to become the data, or one that stands by for an automatic failover
//	copies/N/copy.json  a generation; a higher N is newer, and no N is used twice. Without this file its transfer has not ended
//	copies/N/data/      its files, or else:
//	copies/N/undo/      the log that turns the next generation into N
//	earlier.new/        the data of deleted claims, until it is put in the place of their successors'
//	restored/data/      that of a backup, until it is put in place
//	aside-TIME/         data that was replaced
//
// [Root]/.state/NAME.json has the master's record of the application, which a restore of the cluster cannot turn back.
// [Root]/.state/old-paths lists the mounts that show protected claims where they were before.
//
// Each step may be repeated, also after a power cut in its middle. Its arguments come from the master.
package steps

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/blocktrace"
	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/host/gate"
)

// Root lies outside the directories of k3s and relevo, which their uninstallers delete.
const Root = "/var/lib/relevo-apps"

// MaxRecords is how many applications, protected namespaces and services a cluster can have together. A list of them
// must stay below sanitize.MaxItems.
const MaxRecords = 250

// The names of the steps.
const (
	Look      = "app-look"      // returns [Facts]
	Make      = "app-make"      // creates the directory for the data
	Give      = "app-give"      // offers the data to one Take, and pauses the application for the last pass; returns [Copy]
	Take      = "app-take"      // fetches it into an unfinished generation
	Keep      = "app-keep"      // finishes that, and deletes the expired ones
	Attest    = "app-attest"    // offers a share of the data to one Verify
	Verify    = "app-verify"    // compares the newest generation and data.new with that; returns [Verified]
	Collect   = "app-collect"   // empties the kernel's lists of written blocks
	Back      = "app-back"      // fetches a generation over the data
	Activate  = "app-activate"  // makes a copy the data; returns [Copy]
	Retire    = "app-retire"    // makes the data a generation, or puts it aside; returns the name of that
	Digest    = "app-digest"    // returns a checksum of the content of a generation, or of what was put aside
	Terminate = "app-terminate" // ends the processes of pods whose kubelet is dead
	Unstage   = "app-unstage"   // deletes data.new
	Discard   = "app-discard"   // deletes a directory that was put aside
	Purge     = "app-purge"     // deletes all
)

// The codes of failures that the master acts on.
const (
	CodeBusy     = "busy"     // another step works on the application
	CodeOutdated = "outdated" // the host has a newer record than the master
	CodeEcho     = "echo"     // the other end of the transfer has failed
	CodeNoRoom   = "no-room"  // a copy can become the data only in place
	CodeDisk     = "disk"     // the disk with the directory has failed
)

// CodeOf returns the code of a step's failure, or "" if it has none.
func CodeOf(err error) string {
	if coded, ok := errors.AsType[*step.Error](err); ok {
		return coded.Code
	}
	return ""
}

// Args holds the arguments of all steps.
type Args struct {
	Name     string   `json:"name"`
	Disk     string   `json:"disk,omitempty"`    // the directory is below this one; "" = below Root
	Revision Revision `json:"revision,omitzero"` // of the master's record

	MeasureData       bool          `json:"deep,omitempty"`         // Look: measure the data
	VerifyNewestCopy  bool          `json:"verify,omitempty"`       // Look: measure the newest generation
	ListRestorePoints bool          `json:"list,omitempty"`         // Look: check all generations, and list what was put aside
	ListRecords       bool          `json:"records,omitempty"`      // Look: name all records that the host knows
	SizesOnly         bool          `json:"sizes_only,omitempty"`   // Locate: tell only the path and the size
	SplitAt           time.Time     `json:"split_at,omitzero"`      // Look: also list the namespace's generations until then
	ProbeFence        bool          `json:"fence,omitempty"`        // Look: try whether the kernel can silence pods
	CheckUse          bool          `json:"check_use,omitempty"`    // Look: tell whether the data was used since Activate
	SameDiskAs        string        `json:"near,omitempty"`         // Look: a new directory goes to the disk that has this path
	Eviction          []string      `json:"eviction,omitempty"`     // Look: the kubelet's thresholds for free disk space, such as 5% or 1Gi
	HostPaths         []string      `json:"host_paths,omitempty"`   // Look: tell which of these exist
	Data              Layout        `json:"data,omitzero"`          // Make
	Ticket            string        `json:"ticket,omitempty"`       // names one transfer, or one activation
	Pods              []string      `json:"pods,omitempty"`         // Give: the UIDs of those to pause; Terminate: to end; Release: of those that may stay
	Grace             time.Duration `json:"grace,omitempty"`        // Terminate: until SIGKILL; 0 = Kubernetes' default
	PauseLimit        time.Duration `json:"pause_limit,omitempty"`  // Give
	Trace             bool          `json:"trace,omitempty"`        // Give, Attest and Store: more copies will follow, so the writes are traced
	Share             mirror.Share  `json:"share,omitzero"`         // Attest
	Recheck           []string      `json:"recheck,omitempty"`      // Give: see [mirror.Source.Recheck]
	SendNewestCopy    bool          `json:"copied,omitempty"`       // Give: the newest generation, in the place of the data
	From              string        `json:"from,omitempty"`         // Take, Back and Verify: the host that gives
	Source            Facts         `json:"source,omitzero"`        // Take and Back: what that has reported
	Copy              *Copy         `json:"copy,omitempty"`         // Keep; Retire and Digest: what the data should equal; Look: the data as it is now
	StageForMove      bool          `json:"stage,omitempty"`        // Keep: Activate will follow, so prepare the data
	StageForFailover  bool          `json:"stand_by,omitempty"`     // Keep: Activate may follow at any time
	KeepPrevious      bool          `json:"keep_last,omitempty"`    // Keep: the generation before the new one is no longer transient
	PreviousDamaged   bool          `json:"last_damaged,omitempty"` // Keep: the generation before the new one counts as altered
	Disputed          int           `json:"disputed,omitempty"`     // this generation is listed by Look, and not deleted by Take and Keep
	Until             time.Time     `json:"until,omitzero"`         // the last generation until then is listed by Look, and does not expire by Keep
	Number            int           `json:"number,omitempty"`       // Activate and Look: the generation; 0 = the newest
	Aside             string        `json:"aside,omitempty"`        // Activate, Digest, Discard and Look: a key of [Facts.Asides], in the place of a generation
	InPlace           bool          `json:"in_place,omitempty"`     // Activate: without room, the other generations may be deleted
	OnlyIfEmpty       bool          `json:"unused,omitempty"`       // Purge: only if it has no file
	Version           string        `json:"version,omitempty"`      // Pack: of the application
	State             *State        `json:"state,omitempty"`        // Store
	Names             []string      `json:"names,omitempty"`        // Hold and Unhold
	Claims            []Claim       `json:"claims,omitempty"`       // the steps for a namespace; Look, Activate and PutBack
}

// Facts describes a host for an application.
type Facts struct {
	NodeName      string    `json:"node_name"`        // in Kubernetes
	DiskProblem   string    `json:"unfit,omitempty"`  // why it cannot keep the data
	DiskFailed    bool      `json:"failed,omitempty"` // DiskProblem is of the kind [CodeDisk]
	Caveat        string    `json:"caveat,omitempty"`
	Memory        int64     `json:"memory"` // available
	Room          int64     `json:"room"`   // on the disk, without the reserve
	HasData       bool      `json:"has_data,omitempty"`
	Sum           string    `json:"sum,omitempty"` // changes with any file of the data
	Size          int64     `json:"size,omitempty"`
	Empty         bool      `json:"empty,omitempty"`     // no file of the data has content
	MountID       string    `json:"boot,omitempty"`      // see [Host.mountID]; unless the data was measured, only the boot
	MissingClaims []string  `json:"missing,omitempty"`   // claims without a directory in the data
	SameDisk      string    `json:"same_disk,omitempty"` // the disk that [Args.SameDiskAs] has chosen
	Now           time.Time `json:"now"`                 // by the clock that dates its files

	FenceProblem string    `json:"unfenced,omitempty"` // why its kernel cannot silence pods
	Staged       bool      `json:"staged,omitempty"`   // a copy stands by
	Confirmed    time.Time `json:"confirmed,omitzero"` // when the newest generation was last seen to equal the data

	HostPaths map[string]PathState `json:"host_paths,omitempty"` // of [Args.HostPaths]
	Resolvers []string             `json:"resolvers,omitempty"`  // the addresses of its DNS servers

	ShowsOldPaths bool `json:"old_paths,omitempty"` // always true. Release 9 reads this, and otherwise refuses to protect.
	Unused        bool `json:"unused,omitempty"`    // proven for [Args.CheckUse]

	Records map[string]bool `json:"records,omitzero"` // for [Args.ListRecords]; nil = not known

	DeadMount bool `json:"dead_mount,omitempty"` // with [Args.MeasureData]; see [Host.HasDeadMount]

	Newest *Copy           `json:"newest,omitempty"`
	Copies map[int]Copy    `json:"copies,omitempty"` // generations by number; of many, a selection
	Asides map[string]Copy `json:"asides,omitempty"` // by directory, with "data" itself
}

// NewestNumber returns the number of the host's newest generation, or 0.
func (f Facts) NewestNumber() (last int) {
	for n := range f.Copies {
		last = max(last, n)
	}
	return last
}

// Copy describes a generation.
type Copy struct {
	At        time.Time     `json:"at"`  // by the cluster's clock
	Sum       string        `json:"sum"` // of the data that it was made from
	Size      int64         `json:"size"`
	Pause     time.Duration `json:"pause,omitempty"`
	Epoch     int64         `json:"epoch,omitempty"` // see [Revision]
	Serial    int64         `json:"serial,omitempty"`
	Version   string        `json:"version,omitempty"`   // of the application
	Empty     bool          `json:"empty,omitempty"`     // no file has content
	Settled   bool          `json:"settled,omitempty"`   // it equals the data for as long as Sum does
	MountID   string        `json:"boot,omitempty"`      // of the data; see [Host.mountID]. Under another one Sum proves nothing
	Altered   bool          `json:"altered,omitempty"`   // somebody has changed its files
	Transient bool          `json:"transient,omitempty"` // it may be thinned out once it is no longer recent
	Traced    bool          `json:"traced,omitempty"`    // the host with the data traces its writes, and needs [Collect]
	FullRead  string        `json:"full_read,omitempty"` // why large files had to be read in full
}

// SameSource reports whether two copies were made from the same state of the data, as far as its metadata can tell.
func (c Copy) SameSource(other Copy) bool { return c.Sum == other.Sum && c.MountID == other.MountID }

// Shrunk reports whether a later copy has lost so much that the directory may have been emptied between the two.
func (c Copy) Shrunk(later Copy) bool {
	const minSize = 1 << 20 // Smaller data may shrink tenfold in normal use.
	emptied := !c.Empty && later.Empty
	mostlyGone := c.Size > minSize && later.Size < c.Size/10
	return emptied || mostlyGone
}

// Dir returns the directory with a workload's data and copies: DISK/relevo-apps/NAME on a disk that the operator has
// chosen, or [Root]/NAME if disk is "".
func Dir(name, disk string) string {
	if disk != "" {
		return filepath.Join(disk, filepath.Base(Root), name)
	}
	return filepath.Join(Root, name)
}

// Path returns the directory that a workload's pods mount, which is the same on each host.
func Path(name string) string { return filepath.Join(Root, name, "data") }

// Kept returns the names of the workloads that have live data, and not just copies, in the directory root.
func Kept(root string) (names []string) {
	entries, _ := os.ReadDir(root) // most hosts have none
	for _, e := range entries {
		if hasData(filepath.Join(root, e.Name())) {
			names = append(names, e.Name())
		}
	}
	return names
}

// Host is what the steps need of this host.
type Host struct {
	Root, Run string                 // [Root] and [step.Dir]
	Node      func() (string, error) // its name in Kubernetes
	Listen    func(ticket string) (net.Listener, error)
	// Dial sends the request to the ticket on a host, and returns the response, while both continue.
	Dial func(ctx context.Context, host, ticket string, request io.Reader) (io.ReadCloser, error)

	Space         func(dir string) (Space, error)
	Boot          string                  // changes with each boot
	Mounts        func(dir string) string // changes when a file system of that tree is mounted anew
	Traces        *blocktrace.Host        // nil = changed files are read in full
	KubeletRuns   func() bool
	ProbeFence    func() error                      // see [gate.ProbePodFence]
	PodsUsingData func(name string) (pods []string) // that may write to the data of an application
	// ContainerHasData reports whether a running container of any kind has mounted that data.
	ContainerHasData func(name string) bool
	// HasDeadMount reports whether a container has a data directory on a device that is no longer mounted there.
	HasDeadMount func(dir string) bool

	Whereabouts func(name string) (_ Whereabouts, known bool) // nil = the host mounts nothing
	OwnMounts   bool                                          // a drop-in has given the step a mount namespace, so nobody else would see its mounts
	StartUnit   func(ctx context.Context, unit string) error  // does not wait
}

// Socket returns where a host offers data under a ticket.
func Socket(run, ticket string) string { return filepath.Join(run, ticket+".sock") }

// newHost returns a Host backed by the real system, with data below root and sockets and locks in run. The caller must
// set Node and Dial.
func newHost(root, run string) Host {
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // Linux has it.
	h := Host{
		Root:        root,
		Run:         run,
		Boot:        strings.TrimSpace(string(boot)),
		Mounts:      hashMounts,
		KubeletRuns: kubeletRuns,
		ProbeFence:  gate.ProbePodFence,
		Space:       diskSpace,
		Listen:      func(ticket string) (net.Listener, error) { return net.Listen("unix", Socket(run, ticket)) },
	}
	h.PodsUsingData = h.podsUsing
	h.ContainerHasData = h.containerHasData
	h.HasDeadMount = h.hasDeadMount
	return h
}

// traits tells how a step is run.
type traits int

const (
	routine   traits = 1 << iota // it waits for no step of another feature, and would flood the audit
	exclusive                    // it runs alone on its application
	slow                         // it may take hours
	anytime                      // it runs with an outdated record, and while the data is held
	hostWide                     // it is not about one application
	light                        // it needs no process of its own
	remounts                     // it may change what the old path of a claim should show; see [task.afterStep]
)

var table = map[string]struct {
	traits
	do func(*task, context.Context) (any, error)
}{
	Look:      {routine | light | remounts, (*task).gatherFacts},
	Give:      {routine | slow, onSoundDisk((*task).sendCopy)},
	Take:      {routine | slow | exclusive, withoutResult((*task).receiveCopy)},
	Keep:      {routine | slow | exclusive | remounts, withoutResult((*task).commitCopy)},
	Attest:    {routine | slow, withoutResult((*task).attest)},
	Verify:    {routine | slow, (*task).verify},
	Collect:   {routine | anytime | hostWide, withoutResult((*task).collectTraces)},
	Make:      {exclusive, withoutResult((*task).makeDataDir)},
	Back:      {slow | exclusive, withoutResult((*task).rollBackData)},
	Activate:  {slow | exclusive | remounts, withClaimDirs((*task).activate)},
	Retire:    {exclusive | remounts, onSoundDisk((*task).retire)},
	Digest:    {routine | slow, (*task).digest},
	Terminate: {0, withoutResult((*task).terminate)},
	Unstage:   {routine | exclusive, func(t *task, _ context.Context) (any, error) { return nil, t.unstage() }},
	Discard:   {slow | exclusive, withoutResult((*task).discard)},
	Purge:     {slow | exclusive | remounts, withoutResult((*task).purge)},
	Pack:      {routine | slow, withoutResult((*task).pack)},
	Unpack:    {routine | slow | exclusive, withoutResult((*task).unpack)},
	PutBack:   {exclusive | remounts, withClaimDirs((*task).putBack)},
	Locate:    {routine | light | anytime, (*task).locate},
	Enclose:   {exclusive | remounts, withoutResult((*task).enclose)},
	HandBack:  {exclusive, (*task).handBack},
	Recall:    {slow | exclusive | remounts, withoutResult((*task).recall)},
	Load:      {routine | light | anytime, (*task).loadRecord},
	Store:     {routine | light | anytime | remounts, withoutResult((*task).storeRecord)},
	Hold:      {routine | anytime | hostWide | remounts, (*task).hideData},
	Unhold:    {routine | anytime | hostWide | remounts, withoutResult((*task).unhideAll)},
	Release:   {routine | anytime | remounts, withoutResult((*task).unhideWhenUnused)},
}

// Steps returns all steps by name, for the systemd unit that runs them as root. Each validates its arguments and takes
// its locks before it runs. A step's traits are bit flags that say how it is run.
func (h Host) Steps() map[string]step.Step {
	list := map[string]step.Step{}
	for name, s := range table {
		limit := 30 * time.Minute
		if s.traits&slow != 0 {
			limit = 6 * time.Hour
		}
		list[name] = step.Step{
			// The unit runs one step at a time. Question exempts routine steps, such as those of a copy, from that
			// rule.
			Question: s.traits&routine != 0,
			Late:     true, // for the last copy before a shutdown
			Shared:   s.traits&light != 0,
			Limit:    limit,
			Do: func(ctx context.Context, args json.RawMessage, r *step.Report) (any, error) {
				t := &task{host: h, report: r}
				defer t.unlock()
				if err := t.prepare(args, s.traits); err != nil {
					return nil, err
				}
				defer t.afterStep(ctx, s.traits)
				return s.do(t, ctx)
			},
		}
	}
	return list
}

// task is one step for one application.
type task struct {
	host   Host
	args   Args
	report *step.Report
	dir    string
	locks  []*os.File
}

// withoutResult adapts a step that returns only an error to the signature of the table.
func withoutResult(do func(*task, context.Context) error) func(*task, context.Context) (any, error) {
	return func(t *task, ctx context.Context) (any, error) { return nil, do(t, ctx) }
}

// prepare decodes and validates a step's arguments into t.args, and sets t.dir. For an exclusive step it takes the
// workload's data lock. Unless the step may run anytime, it fails if the master's record is older than this host's, or
// while the data is hidden for a restore of the cluster; data hidden for too long is brought back.
func (t *task) prepare(args json.RawMessage, flags traits) error {
	if err := json.Unmarshal(args, &t.args); err != nil {
		return fmt.Errorf("decode the step's arguments: %w", err)
	}
	if flags&hostWide == 0 {
		// check validates only Names, so put the name of the one workload there.
		t.args.Names = []string{t.args.Name}
	}
	if err := t.args.check(); err != nil {
		return err
	}
	t.dir = filepath.Join(t.host.Root, t.args.Name)
	if flags&exclusive != 0 {
		if _, err := t.lock(dataLock); err != nil {
			return err
		}
	}
	if flags&anytime != 0 {
		return nil
	}
	if err := t.checkRevision(); err != nil {
		return err
	}
	return t.checkOrExpireHold()
}

// The locks of an application.
const (
	dataLock = ".lock"
	// copiesLock keeps the newest generation as it is while it is read. The application can start from it meanwhile.
	copiesLock = ".copies"
)

// lock takes a file lock of the workload (which is dataLock or copiesLock) until the step ends. If another step has the
// lock, it fails with [CodeBusy], and the master retries. It does not wait, because a waiting step that the master has
// given up on could get the lock later, and overwrite the result of a newer step.
func (t *task) lock(which string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(t.host.Run, "app-"+t.args.Name+which), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
		f.Close()
		return nil, &step.Error{Code: CodeBusy, Text: "an earlier step still works on its data"}
	}
	t.locks = append(t.locks, f)
	return f, nil
}

// unlock releases all locks that the step has taken.
func (t *task) unlock() {
	for _, f := range t.locks {
		f.Close()
	}
}

// check refuses arguments that would mean something else in a path or a command.
func (a Args) check() error {
	isSafeWord := func(s string) bool {
		return !strings.HasPrefix(s, "-") && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789.-") == ""
	}
	switch {
	case slices.ContainsFunc(a.Names, func(name string) bool { return !ValidName(name) }):
		return fmt.Errorf("invalid name of an application in %.50q", a.Names)
	case slices.ContainsFunc(a.Claims, Claim.invalid):
		return errors.New("invalid name or path of a claim in the step")
	case a.Aside != "" && !isAside(a.Aside) && !IsInherited(a.Aside):
		return fmt.Errorf("invalid name of a copy: %.50q", a.Aside)
	case (a.Ticket != "" && !step.ValidID(a.Ticket)) ||
		!isSafeWord(a.From) ||
		slices.ContainsFunc(a.Pods, func(uid string) bool { return len(uid) < minUIDLength || !isSafeWord(uid) }):
		return errors.New("invalid ticket, host or pod in the step")
	case a.Disk != "" && !ValidDisk(a.Disk):
		return fmt.Errorf("invalid directory %.70q", a.Disk)
	}
	return a.Data.Check()
}

// ValidDisk reports whether a path is absolute, clean and short, and has no control character, percent sign or
// backslash. A host of the previous release would refuse any other path.
func ValidDisk(path string) bool {
	return filepath.IsAbs(path) &&
		filepath.Clean(path) == path &&
		len(path) < 200 &&
		!strings.ContainsFunc(path, func(r rune) bool { return r < ' ' || r == '%' || r == '\\' })
}
