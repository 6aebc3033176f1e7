package integration

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/test/testcluster"
)

// garbled overwrites the middle third, so that a header stays valid.
func garbled(data []byte) []byte {
	_, _ = rand.NewChaCha8([32]byte{}).Read(data[len(data)/3 : len(data)-len(data)/3])
	return data
}

var fileFaults = []struct {
	name   string
	change func([]byte) []byte
}{{"emptied", emptied}, {"zeroed", zeroed}, {"garbled", garbled}}

// trustFiles tell who a host is and whom it may believe, so no other member can repair them. Its agent refuses to start,
// and names the file.
var trustFiles = []string{"pki/ca.crt", "pki/node.crt", "pki/node.key", "gossip.key", "trust.json"}

// featureFiles exist only once a feature was used, so a case makes its own.
var featureFiles = []string{"backups.json", "backups-expected.json", "deploy.json", "domains.json", "job.json", "losses.json", "notify.json", "notify-sent.json", "problems.json", "update.json", "vip.json"}

// snapshotFiles exist only after many entries of raft, which take seconds to simulate.
var snapshotFiles = []string{"raft/snapshots/*/meta.json", "raft/snapshots/*/state.bin"}

// fileCase is one fault in one file.
type fileCase struct {
	host, file string // the file is a pattern, relative to data_dir
	change     func([]byte) []byte
	running    bool // else it happens in a blackout
}

// TestDamagedFiles damages each file that is found on a master, a standby and a voter. With SLOW=1 each gets every
// fault, in a blackout and under the running agent. Without it, only the datastore does, and any other gets one on one host.
func TestDamagedFiles(t *testing.T) {
	t.Parallel()
	hostsWith := map[string][]string{}
	slow := os.Getenv("SLOW") != "" && !testing.Short()
	var files, rare []string
	if slow {
		rare = slices.Concat(featureFiles, snapshotFiles)
	}
	testcluster.RunSerial(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		startWithHistory(w)
		for _, h := range w.Hosts {
			for _, file := range slices.Concat(keptFiles(h), rare) {
				hostsWith[file] = append(hostsWith[file], h.Name)
				files = append(files, file)
			}
		}
	})
	slices.Sort(files)
	roles := map[string]string{"n2": "master", "n1": "standby", "v3": "voter"}
	for i, file := range slices.Compact(files) {
		hosts := hostsWith[file]
		for k := range len(hosts) * 6 {
			if !slow && file != "db/state.db" && k != 7*i%(len(hosts)*6) {
				continue
			}
			fault := fileFaults[k%3]
			c := fileCase{hosts[k/6], file, fault.change, k%6 >= 3}
			t.Run(fmt.Sprintf("%.32s,%s,%s,running=%v", strings.ReplaceAll(file, "/", "_"), fault.name, roles[c.host], c.running), func(t *testing.T) {
				testcluster.Run(t, "n1 n2 v3+", c.play)
			})
		}
	}
}

// startWithHistory leaves n2 as the master after a switchover, and returns an object that all disks have.
func startWithHistory(w *testcluster.World) string {
	w.StartOnFiles()
	switchTo(w, "n2")
	w.ProtectedMaster()
	name := w.Create()
	time.Sleep(w.Host("n1").Config.Candidate.Replica.SyncInterval)
	return name
}

// keptFiles lists the files of a host that have any content.
func keptFiles(h *testcluster.Host) (files []string) {
	roots := []string{h.Dir}
	if h.Serving() {
		roots = append(roots, h.World.IdentityDir())
	}
	for _, root := range roots {
		h.World.Check(filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
			// SQLite rebuilds its shared memory after a boot. Cutting that short under it would end the test's process.
			// The spare files of raft are never read.
			if err != nil || info.IsDir() || info.Size() == 0 || strings.HasSuffix(path, "-shm") || strings.HasSuffix(path, ".new") {
				return err
			}
			file, err := filepath.Rel(h.Dir, path)
			files = append(files, file)
			return err
		}))
	}
	return files
}

// provide brings about a file that a young cluster lacks.
func provide(h *testcluster.Host, file string) {
	path := filepath.Join(h.Dir, file)
	switch {
	case slices.Contains(featureFiles, file):
		h.World.Check(os.WriteFile(path, fmt.Appendf(nil, "{%100s}", ""), 0o600))
	case slices.Contains(snapshotFiles, file):
		for range 130 {
			_ = h.World.Host(h.Arbiter()).Agent.Cluster.Quorum.Apply(h.World.T.Context(), quorum.Resumed(99)) // refused, but logged
		}
		h.World.Until(11*time.Minute, "raft takes a snapshot", func() bool {
			paths, _ := filepath.Glob(path)
			return len(paths) > 0
		})
		synctest.Wait()
	}
}

func (c fileCase) play(t *testing.T, w *testcluster.World) {
	names := []string{startWithHistory(w)}
	victim := w.Host(c.host)
	victim.OldCard = true
	provide(victim, c.file)
	if !c.running {
		w.Blackout()
	}
	paths, _ := filepath.Glob(filepath.Join(victim.Dir, c.file))
	if len(paths) == 0 {
		t.Fatalf("%s has no %s", c.host, c.file)
	}
	path := paths[len(paths)-1]
	damage(w, path, c.change)
	if c.running {
		for range 4 {
			names = append(names, w.Create())
			time.Sleep(10 * time.Second)
		}
		victim.Kill()
	}
	refuses := slices.Contains(trustFiles, c.file)
	for _, h := range w.Hosts {
		if h != victim && h.Agent == nil {
			h.Boot()
		}
	}
	// It comes last: with a damaged vote an agent ends, and systemd restarts it, until another voter responds.
	if !refuses {
		victim.Boot()
	} else if err := victim.NewAgent().Open(t.Context()); err == nil || !strings.Contains(err.Error(), path) {
		t.Fatalf("the agent starts with %v", err)
	}
	names = append(names, w.Create())
	w.Until(3*time.Minute, "the master has a sound datastore with every write", func() bool {
		time.Sleep(time.Second)
		return w.Master() != "" && w.Host(w.Master()).Stores(names...) == nil
	})
	if refuses {
		return
	}
	// The host heals, and the damage has not spread: the cluster survives the loss of its master.
	w.ProtectedMaster()
	names = append(names, w.Create())
	w.Until(time.Minute, "the host has the CA's key", func() bool { return len(victim.Agent.Trust.CAKeys()) > 0 })
	w.ProtectedMaster().Crash()
	names = append(names, w.Create())
	w.Check(w.Host(w.Master()).Stores(names...))
}
