package steps

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

// Verified is the result of [Verify].
type Verified struct {
	Damaged string `json:"damaged,omitempty"` // a file that differs, relative to the workload's directory
	// Disputed is the generation that differs from the data in File, if nothing shows which of the two is damaged. It
	// is then not repaired.
	Disputed int    `json:"disputed,omitempty"`
	File     string `json:"file,omitempty"` // relative to the data
}

// attest compares args.Share of the live data with the copy on the host that runs verify.
func (t *task) attest(ctx context.Context) error {
	listener, err := t.host.Listen(t.args.Ticket)
	if err != nil {
		return err
	}
	defer listener.Close()
	conn, err := accept(ctx, listener)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := io.ReadFull(conn, make([]byte, len(mirrorPass))); err != nil {
		return &step.Error{Code: CodeEcho, Text: err.Error()}
	}
	source, end := t.newSource(t.dataDir())
	defer end(0) // The copy stays as it is.
	err = mirror.Attest(ctx, conn, source, t.args.Share)
	if errors.Is(err, mirror.ErrConnection) {
		return &step.Error{Code: CodeEcho, Text: err.Error()}
	}
	return err
}

// verify compares a share of the newest copy with the live data on args.From, and with the staged directory. It writes
// only if they differ.
func (t *task) verify(ctx context.Context) (any, error) {
	gen, err := t.pinNewest(ctx)
	if err != nil {
		return nil, err
	}
	duplicate := ""
	if t.isStaged(ctx, *gen) {
		duplicate = t.stagedDir()
	}
	var found mirror.Damage
	target := mirror.Target{Dir: gen.dataDir(), Stamps: readStamps(gen.path(stampsFile), gen.Shape)}
	err = t.withSender(ctx, func(conn io.ReadWriter) (err error) {
		found, err = mirror.Verify(ctx, conn, target, duplicate)
		return err
	})
	if err != nil {
		return nil, err
	}
	if duplicate == "" && exists(t.stagedStampsPath()) { // Its metadata shows that it is not as stage left it.
		found.Duplicate = "."
	}
	if found == (mirror.Damage{}) {
		return Verified{}, nil
	}
	return t.distrust(ctx, gen, found)
}

// distrust acts on a difference. Of the data, the copy and the staged directory, one that differs from the other two is
// damaged, and the next copy repairs it unless it is the data. Without a staged directory the damaged one is not known.
func (t *task) distrust(ctx context.Context, gen *generation, found mirror.Damage) (result Verified, err error) {
	if _, err := t.awaitLock(ctx, dataLock); err != nil {
		return result, err
	}
	before := gen.generationInfo
	inCopy := filepath.Join("copies", strconv.Itoa(gen.number), "data", found.Mirror)
	if found.Mirror != "" && (found.Mirror == found.Duplicate || offDispute) { // The staged directory stays ready until the repair.
		gen.Settled = false
		gen.Altered = true
		return Verified{Damaged: inCopy}, errors.Join(os.RemoveAll(gen.path(stampsFile)), gen.save())
	}
	if found.Duplicate != "" && exists(t.stagedDir()) { // Otherwise a failover has made it the data meanwhile.
		gen.Settled = false
		result.Damaged = filepath.Join(filepath.Base(t.stagedDir()), found.Duplicate)
		err = t.markStagedIncomplete()
	}
	if found.Mirror != "" { // The stamps stay, so later transfers pass over the difference.
		gen.Transient = false
		result = Verified{Damaged: inCopy, Disputed: gen.number, File: found.Mirror}
	}
	if gen.generationInfo != before {
		err = errors.Join(err, gen.save())
	}
	return result, err
}
