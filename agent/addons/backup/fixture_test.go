package backup

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/staging"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica/files"
)

// TestFormats opens backups that earlier releases wrote on test hosts, as far as `init --restore` does without a board.
// Never change or remove one: add one for a new format. Their keys guard nothing.
func TestFormats(t *testing.T) {
	must := func(t *testing.T, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile("testdata/key.txt")
	must(t, err)
	keys, err := archive.ParseKeys(text)
	must(t, err)
	paths, _ := filepath.Glob("testdata/*.tar.gz*")
	newest := 0
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			ctx, dir := t.Context(), t.TempDir()
			file, err := os.ReadFile(path)
			must(t, err)
			bare, _, err := archive.Unseal(bytes.NewReader(file), keys)
			must(t, err)
			c, err := archive.Read(bare, archive.Discard)
			must(t, err)
			newest = max(newest, c.Format)
			cfg, err := config.Parse(bytes.NewReader(c.Files[archive.ConfigFile]), archive.ConfigFile)
			must(t, err)
			cfg.DataDir = dir

			stage := host.NewStage(cfg, StageName)
			bare, _, _ = archive.Unseal(bytes.NewReader(file), keys)
			_, err = staging.Unpack(ctx, bare, cfg, stage, 1)
			must(t, err)
			must(t, stage.MarkAsReplica(ctx, c.ClusterID, 1, 0))
			changes, err := stage.Changes(ctx, false)
			must(t, err)
			if !slices.ContainsFunc(changes, func(k api.KindChange) bool { return slices.Contains(k.Examples, "+default/deleted") }) {
				t.Errorf("it lacks the ConfigMap: %+v", changes)
			}
			// Not through the stage, which would refuse these certificates once they have run out.
			spec := host.IdentityOf(&cfg.Candidate.ControlPlane)
			spec.Accept = cfg.Candidate.ControlPlane.CanCopy
			must(t, files.Import(ctx, filepath.Join(dir, "identity"), spec, staging.Identity(c)))

			var state State
			must(t, json.Unmarshal(c.Files[archive.StateFile], &state))
			ours := peer.Keys{CACert: c.Files[archive.CACertFile], CAKey: c.Files[archive.CAKeyFile], Gossip: c.Files[archive.GossipFile]}
			must(t, peer.Restore(filepath.Join(dir, "pki"), filepath.Join(dir, "gossip.key"), "new", ours, func(key []byte) error {
				s, err := quorum.Restore(quorum.Config{Node: "new", Cluster: c.ClusterID, Dir: filepath.Join(dir, "raft"), Log: slog.New(slog.DiscardHandler)},
					state.Saved, quorum.Restoration{Key: key, Saved: c.At, Lost: state.Candidates, At: c.At})
				if _, stays := s.Trust.Member("n4"); err == nil && (!stays || s.Holder != "new") {
					t.Errorf("the agreement is %+v", s)
				}
				return err
			}))
		})
	}
	if newest != archive.Format {
		t.Errorf("testdata has no backup of format %d: add one that TestBackup in test/e2e has written", archive.Format)
	}
}
