package readiness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/files"
)

// tokenLooker is an Inspector that finds the token in the copied identity.
type tokenLooker struct{ path string }

func (tokenLooker) Look(context.Context) (controlplane.Facts, []controlplane.Obstacle) {
	return controlplane.Facts{}, nil
}

func (l tokenLooker) CheckMasterFiles(_ context.Context, kept func(string) ([]byte, error)) []controlplane.Obstacle {
	text, err := kept(l.path)
	return []controlplane.Obstacle{{Blocks: true, What: fmt.Sprintf("%s, %v", text, err)}}
}

// TestStandbyComparesTokens: a standby with another token than the copied identity is not ready. A host with
// the newest data goes on with its own token.
func TestStandbyComparesTokens(t *testing.T) {
	dir := t.TempDir()
	token := filepath.Join(dir, "server", "token")
	if err := errors.Join(os.Mkdir(filepath.Dir(token), 0o700), os.WriteFile(token, []byte("of the master"), 0o600)); err != nil {
		t.Fatal(err)
	}
	spec := files.Spec{Roots: []string{filepath.Dir(token)}}
	id := &host.Identity{Scan: files.NewScanner(spec, 0), Mirror: files.NewMirror(filepath.Join(dir, "mirror"), spec)}
	get := func(_ context.Context, e *files.Entry) (io.ReadCloser, error) {
		if e != nil {
			return os.Open(e.Path)
		}
		man, err := id.Scan.Manifest()
		text, _ := json.Marshal(man)
		return io.NopCloser(bytes.NewReader(text)), err
	}
	if err := id.Mirror.Update(t.Context(), get); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(token); err != nil { // the copy counts, not the file here
		t.Fatal(err)
	}
	cp := config.ControlPlane{Kind: config.KindK3s, Identity: spec.Roots}
	log := slog.New(slog.DiscardHandler)
	c := &Checker{cluster: cluster.New(&config.Config{Candidate: &config.Candidate{ControlPlane: cp}}, "", nil, log), log: log, journal: &takeover.Journal{},
		host: &host.Host{Inspector: tokenLooker{token}, Identity: id, Follower: noCopy{}, Data: roomy{}}}
	c.cluster.Addr.Store(&netip.Addr{})
	c.inspectOnce(t.Context(), lease.Standby, false)
	if why, _ := c.takeoverBlocker(false); why != "of the master, <nil>" {
		t.Errorf("it is blocked by %q", why)
	}
	if why, _ := c.takeoverBlocker(true); why != "" {
		t.Errorf("with the newest data, it is blocked by %q", why)
	}
}

// noCopy is a follower without a copy.
type noCopy struct{}

func (noCopy) Run(context.Context) error  { return nil }
func (noCopy) Position() replica.Position { return replica.Position{} }

// roomy is a disk with room for everything.
type roomy struct{ host.Data }

func (roomy) CheckSpace(context.Context) error   { return nil }
func (roomy) CheckRebuild(context.Context) error { return nil }

func (noCopy) Confirms() <-chan struct{} { return nil }

func (tokenLooker) Gone(context.Context) *controlplane.Obstacle { return nil }
