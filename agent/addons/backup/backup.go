// Package backup is the agent's part in backups. It touches no file of one: package job does, outside the agent.
//
//	a backup   job ─▶ its agent ─▶ a standby, or else the master: give.go sends a bare archive
//	a check    job ─▶ its agent ─▶ a standby, or else the master: examine.go starts the control plane on it
//	a restore  job ─▶ its agent ─▶ the master: examine.go, then restore.go has it promoted anew, on the backup
//
// On the board with the directory, ledger.go keeps what was written, and schedule.go starts the job at night, or for
// request.go. All members remember which backups are expected: expectation.go decides, and share.go spreads and stores it.
// keys.go gives every candidate the keys that hosts have generated.
package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Config holds what a [Keeper] needs.
type Config struct {
	Cluster    *cluster.Directory
	Host       *host.Host // nil = this host is no candidate
	Takeover   *takeover.Takeover
	Journal    *takeover.Journal
	Mastership *mastership.Supervisor
	Audit      *audit.Auditor
	Hooks      *hooks.Runner
	ConfigPath string
	// HoldData keeps the pods of a backup away from the present data of applications, until done is called.
	HoldData func(ctx context.Context, applications []string) (done func(restored bool))
	// HoldFences carries the choice of fenced services over a restore, or warns that it cannot.
	HoldFences func(ctx context.Context) (done func(restored bool), warning string)
	// Job runs a scheduled backup to its end; nil = as a service of systemd. With addData, this backup and the later ones
	// get the data of applications.
	Job func(ctx context.Context, addData bool) error
}

// Keeper gives, takes and remembers backups.
type Keeper struct {
	Config
	node string

	sendingArchive  sync.Mutex // held while this host sends an archive
	stage           stage
	ledger          ledger
	expectations    expectationStore
	backupRequested chan struct{}   // a person wants a backup now
	noteReceived    chan struct{}   // the job has told something, and may have generated a key
	ended           context.Context // with the context of Run
	end             func()
}

// New makes a Keeper.
func New(c Config) *Keeper {
	k := &Keeper{Config: c, node: c.Cluster.Config.Node, backupRequested: make(chan struct{}, 1), stage: stage{kept: make(chan struct{}, 1)}}
	k.ended, k.end = context.WithCancel(context.Background())
	k.expectations.changed = make(chan struct{}, 1)
	k.noteReceived = make(chan struct{}, 1)
	k.readLedger()
	k.loadExpectation()
	return k
}

// Calls between members, beside the streams.
const (
	PathKeys          = "/v1/backup/keys"
	PathList          = "/v1/backup/list"
	PathBegin         = "/v1/backup/begin"
	PathExpectation   = "/v1/backup/expectation"
	PathGeneratedKeys = "/v1/backup/generated-keys"
)

// Register mounts the streams and calls.
func (k *Keeper) Register(mux *rpc.Mux) {
	mux.Stream(api.PathBackupRead, k.forwardingHandler(k.sourceHosts))
	mux.Stream(api.PathBackupExamine, k.forwardingHandler(k.examiningHost))
	mux.Stream(api.PathBackupRestore, k.forwardingHandler(restoringHost))
	mux.Stream(api.PathBackupNote, k.handleNote)
	mux.Serve(api.PathBackupRead, rpc.AmongServers, k.memberHandler(k.streamArchive))
	mux.Serve(api.PathBackupExamine, rpc.AmongServers, k.memberHandler(k.examine))
	mux.Serve(api.PathBackupRestore, rpc.AmongServers, k.memberHandler(k.restore))
	mux.Port.Uploads = append(mux.Port.Uploads, api.PathBackupExamine)
	rpc.Handle(mux, PathKeys, rpc.AmongServers, k.handleClusterKeys)
	rpc.Handle(mux, PathList, rpc.Members, func(context.Context, string, cluster.Empty) (api.Backups, error) { return k.ownBackups(), nil })
	rpc.Handle(mux, PathBegin, rpc.AmongServers, k.handleBackupRequest)
	rpc.Handle(mux, PathExpectation, rpc.MemberToServer, k.handleExpectation)
	rpc.Handle(mux, PathGeneratedKeys, rpc.AmongServers, k.handleGeneratedKeys)
	mux.Questions = append(mux.Questions, server.Answer(api.PathBackups, k.list))
}

// Run keeps the schedule and the expectation, and tidies up after backups that were unpacked here, until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	context.AfterFunc(ctx, k.end)
	var wg sync.WaitGroup
	wg.Go(func() { k.cleanStage(ctx) })
	wg.Go(func() { k.shareExpectation(ctx) })
	wg.Go(func() { k.shareKeys(ctx) })
	k.runSchedule(ctx)
	wg.Wait()
	return nil
}

// forwardingHandler returns the handler for a stream of root on this host. It passes the stream to the first of some members
// that takes it, which may be this host. A request with a body can go to one only.
func (k *Keeper) forwardingHandler(to func(context.Context, url.Values) ([]string, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		who, _ := api.WhoOf(r.Context())
		q := r.URL.Query()
		q.Set(api.ParamBy, who.Name+"@"+k.node)
		err := server.Relay(w, func() (io.ReadCloser, error) {
			if err := k.Cluster.RequireServer(); err != nil {
				return nil, err
			}
			nodes, err := to(r.Context(), q)
			if err != nil {
				return nil, err
			}
			return k.openFirst(r, nodes, q)
		})
		k.auditStep(who, auditAction(r.URL.Path, q), q.Get(api.ParamFile), err)
	}
}

// openFirst returns the response of the first member that accepts a stream.
func (k *Keeper) openFirst(r *http.Request, nodes []string, q url.Values) (io.ReadCloser, error) {
	var refusals []string
	for _, node := range nodes {
		response, err := k.Cluster.Stream(r.Context(), node, r.URL.Path, q, r.Body)
		if err == nil {
			return response, nil
		}
		refusals = append(refusals, node+": "+err.Error())
	}
	return nil, errors.New(strings.Join(refusals, "; "))
}

func auditAction(path string, q url.Values) string {
	switch {
	case path == api.PathBackupRead:
		return "backup read"
	case path == api.PathBackupExamine && q.Get(api.ParamFor) == api.ForCheck:
		return "backup check"
	case path == api.PathBackupExamine:
		return "restore plan"
	case q.Has(api.ParamCancel):
		return "restore cancel"
	}
	return "restore"
}

func (k *Keeper) auditStep(who api.Who, action, target string, err error) {
	r := audit.Record{By: who.Name, From: who.From, Action: action, Target: target, Outcome: api.Carried}
	if err != nil {
		r.Outcome, r.Why = api.Refused, err.Error()
	}
	k.Audit.Note(r)
}

// streamHandler checks a stream, and returns the function that answers it, which is then called.
type streamHandler func(ctx context.Context, q url.Values, body io.Reader) (answer func(io.Writer) error, err error)

// memberHandler returns the handler for a stream that a member passes on. The audit here has it, too: a member in wrong
// hands would not record it.
func (k *Keeper) memberHandler(begin streamHandler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := server.LiftLimits(r.Context(), w)
		defer cancel()
		from, q := peer.NodeOf(r), r.URL.Query()
		by, ok := strings.CutSuffix(q.Get(api.ParamBy), "@"+from)
		by = sanitize.Line(by, 64) + "@" + from
		q.Set(api.ParamBy, by)
		var answer func(io.Writer) error
		err := k.Cluster.RequireEnrolled(ctx, from)
		switch {
		case err != nil:
		case !ok || r.Method != http.MethodPost:
			err = errors.New("the request is not understood")
		case k.Host == nil || k.Host.Saver == nil:
			err = errors.New("it runs no control plane")
		default:
			answer, err = begin(ctx, q, r.Body)
		}
		if err != nil {
			server.Refuse(w, err)
		} else {
			err = server.Stream(w, answer)
		}
		k.Audit.RecordForwarded(from, by, auditAction(r.URL.Path, q), sanitize.Line(q.Get(api.ParamFile), 256), "", err)
	})
}

// candidates returns the standbys, this host first, and the master; "" = there is none.
func (k *Keeper) candidates(ctx context.Context) (standbys []string, master string, err error) {
	v, err := k.Cluster.AgreedView(ctx)
	if err != nil {
		return nil, "", err
	}
	standbys = k.Cluster.Standbys(v)
	if slices.Contains(standbys, k.node) {
		standbys = cluster.PutFirst(k.node, standbys)
	}
	if !v.Released && slices.Contains(k.Cluster.Standbys(cluster.View{}), v.Holder) {
		master = v.Holder
	}
	if master == "" && len(standbys) == 0 {
		err = errors.New("no host that can run the control plane is there: `relevo status` shows what is missing; if all are lost, `sudo relevo init --restore FILE` starts a backup on a new host")
	}
	return standbys, master, err
}

// whilePhaseLasts returns a context that ends when this host's lease enters another phase. Whatever is done for a
// backup gives way to a promotion or a demotion.
func (k *Keeper) whilePhaseLasts(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	phase := k.Cluster.Phase()
	var wg sync.WaitGroup
	wg.Go(func() {
		for k.Cluster.Phase() == phase {
			if !wait.For(ctx, 200*time.Millisecond) {
				return
			}
		}
		cancel(fmt.Errorf("the master changes, and %s is %s now: try again", k.node, k.Cluster.Phase()))
	})
	return ctx, func() { cancel(nil); wg.Wait() }
}
