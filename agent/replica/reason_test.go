package replica

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/verify"
)

// withoutCodes makes an exchange look like one with release 8, which neither asks for codes nor sends them.
func withoutCodes(get verify.Getter) verify.Getter {
	return func(ctx context.Context, uri string) (*http.Response, error) {
		resp, err := get(ctx, strings.Replace(uri, "&"+paramReasons+"=1", "", 1))
		if err == nil {
			resp.Header.Del(files.ReasonHeader)
		}
		return resp, err
	}
}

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
		for sent, get := range map[lease.Reason]verify.Getter{want: get, "": withoutCodes(get)} {
			f := NewFollower(config(t, get))
			if beat := firstHeartbeat(t, f); beat.reason != sent {
				t.Errorf("%s: the heartbeat has the code %q, want %q", root, beat.reason, sent)
			}
			_, err := f.request(t.Context(), pathIdentity, f.commonParams())
			if refusal, ok := err.(*refusalError); !ok || refusal.reason != sent || identityReason(err) != want {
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

func TestMasterReason(t *testing.T) {
	const outside = `list the identity: identity entry "/x": it is not below the identity in this host's configuration: /y`
	if got := masterReason("", outside); got != lease.ReasonIdentityOutside {
		t.Errorf("the text of release 8 gives %q", got)
	}
	if got := masterReason(lease.ReasonOther, outside); got != lease.ReasonOther {
		t.Errorf("the text overrides the code: %q", got)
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

// TestParametersForRelease8 pins the parameters without which a master of release 8 sends less.
func TestParametersForRelease8(t *testing.T) {
	query := NewFollower(config(t, nil)).commonParams()
	if !query.Has("more") || !query.Has("accepts_ids") {
		t.Error(query)
	}
}
