package replica

import (
	"os"
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// TestMasterErrorHasACode checks the heartbeat and the refusal of a master that cannot list its identity.
func TestMasterErrorHasACode(t *testing.T) {
	pki := t.TempDir()
	noError(t, os.Symlink("/elsewhere", filepath.Join(pki, "ca.key")))
	for want, root := range map[lease.Reason]string{
		lease.ReasonIdentityLink: pki,
		lease.ReasonOther:        filepath.Join(pki, "absent"),
	} {
		w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
		get := getter(address(newHost(t, w, "home", root)))
		f := NewFollower(config(t, get))
		if beat := firstHeartbeat(t, f); beat.reason != want {
			t.Errorf("%s: the heartbeat has the code %q, want %q", root, beat.reason, want)
		}
		_, err := f.request(t.Context(), pathIdentity, f.commonParams())
		if refusal, ok := err.(*refusalError); !ok || refusal.reason != want || identityReason(err) != want {
			t.Errorf("%s: the refusal is %#v", root, err)
		}
		stop := run(t, f.Run)
		await(t, f, "the master's error", func(p Position) bool { return p.IdentityErr != "" && p.Err == p.IdentityErr })
		if got := f.Position().Reason; got != want {
			t.Errorf("%s: the position has the code %q, want %q", root, got, want)
		}
		stop()
	}
}

func firstHeartbeat(t *testing.T, f *Follower) *frame {
	query := f.commonParams()
	query.Set("after", "0")
	resp, err := f.request(t.Context(), pathRows, query)
	noError(t, err)
	defer resp.Body.Close()
	for {
		fr, err := readFrame(resp.Body)
		noError(t, err)
		if fr.kind == kindHeartbeat {
			return fr
		}
	}
}

// TestStandbyErrorHasACode checks the errors that a standby finds in the master's manifest.
func TestStandbyErrorHasACode(t *testing.T) {
	pki := t.TempDir()
	keys := t.TempDir()
	noError(t, os.Symlink(keys+"/ca.key", filepath.Join(pki, "ca.key")))
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	get := getter(address(newHost(t, w, "home", pki, keys)))
	for want, roots := range map[lease.Reason][]string{
		lease.ReasonIdentityOutside: {keys},
		lease.ReasonIdentityLink:    {pki},
		lease.ReasonIdentityMissing: {pki, keys},
	} {
		cfg := config(t, get)
		cfg.Identity = roots
		cfg.Needed = []string{filepath.Join(pki, "sa.key")}
		f := NewFollower(cfg)
		stop := run(t, f.Run)
		await(t, f, string(want), func(p Position) bool { return p.Reason == want })
		stop()
	}
}

// TestAsksRelease9ForCodes pins the parameter without which a master of release 9 sends no code in a heartbeat.
func TestAsksRelease9ForCodes(t *testing.T) {
	if query := NewFollower(config(t, nil)).commonParams(); !query.Has("reasons") {
		t.Error(query)
	}
}
