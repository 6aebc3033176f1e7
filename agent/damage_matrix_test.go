package agent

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
var featureFiles = []string{"backups.json", "deploy.json", "domains.json", "job.json", "losses.json", "notify.json", "notify-sent.json", "update.json", "vip.json"}

// snapshotFiles exist only after many entries of raft, which take seconds to simulate.
var snapshotFiles = []string{"raft/snapshots/*/meta.json", "raft/snapshots/*/state.bin"}

// fileCase is one fault in one file.
type fileCase struct {
	host, file string // the file is a pattern, relative to data_dir
	change     func([]byte) []byte
	running    bool // else it happens in a blackout
}

// TestWholeDamagedFiles damages each file that is found on a master, a standby and a voter. With SLOW=1 each gets every
// fault, in a blackout and under the running agent. Without it, only the datastore does, and any other gets one on one host.
func TestWholeDamagedFiles(t *testing.T) {
	t.Parallel()
	hostsWith := map[string][]string{}
	slow := os.Getenv("SLOW") != "" && !testing.Short()
	var files, rare []string
	if slow {
		rare = slices.Concat(featureFiles, snapshotFiles)
	}
	bubble(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.startWithHistory()
		for _, h := range w.hosts {
			for _, file := range slices.Concat(h.keptFiles(), rare) {
				hostsWith[file] = append(hostsWith[file], h.name)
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
				whole(t, "n1 n2 v3", c.play)
			})
		}
	}
}

// startWithHistory leaves n2 as the master after a switchover, and returns an object that all disks have.
func (w *world) startWithHistory() string {
	w.startOnFiles()
	w.switchTo("n2")
	w.protectedMaster()
	name := w.create()
	time.Sleep(w.host("n1").cfg.Candidate.Replica.SyncInterval)
	return name
}

// keptFiles lists the files of a host that have any content.
func (h *testHost) keptFiles() (files []string) {
	roots := []string{h.dir}
	if h.serving() {
		roots = append(roots, h.w.identityDir())
	}
	for _, root := range roots {
		h.w.check(filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
			// SQLite rebuilds its shared memory after a boot. Cutting that short under it would end the test's process.
			// The spare files of raft are never read.
			if err != nil || info.IsDir() || info.Size() == 0 || strings.HasSuffix(path, "-shm") || strings.HasSuffix(path, ".new") {
				return err
			}
			file, err := filepath.Rel(h.dir, path)
			files = append(files, file)
			return err
		}))
	}
	return files
}

// provide brings about a file that a young cluster lacks.
func (h *testHost) provide(file string) {
	path := filepath.Join(h.dir, file)
	switch {
	case slices.Contains(featureFiles, file):
		h.w.check(os.WriteFile(path, fmt.Appendf(nil, "{%100s}", ""), 0o600))
	case slices.Contains(snapshotFiles, file):
		for range 130 {
			_ = h.w.host(h.arbiter()).agent.cluster.Quorum.Apply(h.w.t.Context(), quorum.Resumed(99)) // refused, but logged
		}
		h.w.until(11*time.Minute, "raft takes a snapshot", func() bool {
			paths, _ := filepath.Glob(path)
			return len(paths) > 0
		})
		synctest.Wait()
	}
}

func (c fileCase) play(t *testing.T, w *world) {
	names := []string{w.startWithHistory()}
	victim := w.host(c.host)
	victim.oldCard = true
	victim.provide(c.file)
	if !c.running {
		w.blackout()
	}
	paths, _ := filepath.Glob(filepath.Join(victim.dir, c.file))
	if len(paths) == 0 {
		t.Fatalf("%s has no %s", c.host, c.file)
	}
	path := paths[len(paths)-1]
	w.damage(path, c.change)
	if c.running {
		for range 4 {
			names = append(names, w.create())
			time.Sleep(10 * time.Second)
		}
		victim.kill()
	}
	refuses := slices.Contains(trustFiles, c.file)
	for _, h := range w.hosts {
		if h != victim && h.agent == nil {
			h.boot()
		}
	}
	// It comes last: with a damaged vote an agent ends, and systemd restarts it, until another voter responds.
	if !refuses {
		victim.boot()
	} else if err := victim.newAgent().open(t.Context()); err == nil || !strings.Contains(err.Error(), path) {
		t.Fatalf("the agent starts with %v", err)
	}
	names = append(names, w.create())
	w.until(3*time.Minute, "the master has a sound datastore with every write", func() bool {
		time.Sleep(time.Second)
		return w.master() != "" && w.host(w.master()).stores(names...) == nil
	})
	if refuses {
		return
	}
	// The host heals, and the damage has not spread: the cluster survives the loss of its master.
	w.protectedMaster()
	names = append(names, w.create())
	w.until(time.Minute, "the host has the CA's key", func() bool { return len(victim.agent.trust.CAKeys()) > 0 })
	w.protectedMaster().crash()
	names = append(names, w.create())
	w.check(w.host(w.master()).stores(names...))
}
