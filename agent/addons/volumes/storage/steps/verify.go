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
// only if they differ: the next copy is then due, and compares all content.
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

// distrust discards what lets transfers and failovers take a damaged directory as sound.
func (t *task) distrust(ctx context.Context, gen *generation, found mirror.Damage) (Verified, error) {
	if _, err := t.awaitLock(ctx, dataLock); err != nil {
		return Verified{}, err
	}
	gen.Settled = false
	if found.Mirror != "" { // The staged directory may well be sound, and stays ready until the repair.
		gen.Altered = true
		path := filepath.Join("copies", strconv.Itoa(gen.number), "data", found.Mirror)
		return Verified{Damaged: path}, errors.Join(os.RemoveAll(gen.path(stampsFile)), gen.save())
	}
	if !exists(t.stagedDir()) { // A failover has made it the data meanwhile.
		return Verified{}, nil
	}
	path := filepath.Join(filepath.Base(t.stagedDir()), found.Duplicate)
	return Verified{Damaged: path}, errors.Join(t.markStagedIncomplete(), gen.save())
}
