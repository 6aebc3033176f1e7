package readiness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/util/durable"
)

// PathAcknowledged is the call with which the master tells a voter of its newest acknowledged lasting write (L6).
const PathAcknowledged = "/v1/acknowledged"

// Acknowledged names a lasting write that the master of Term has acknowledged.
type Acknowledged struct {
	Cluster  string `json:"cluster"` // its ID
	Term     uint64 `json:"term"`
	Revision uint64 `json:"revision"`
}

const (
	acknowledgedFile = "acknowledged.json"
	// acknowledgedSize is the size to which that file is padded. One sector is overwritten at once, with one flush, and on
	// a full disk too.
	acknowledgedSize = 256
)

// acknowledgedRecord is what this voter remembers of the master's writes.
type acknowledgedRecord struct {
	latest  atomic.Pointer[Acknowledged]
	writing sync.Mutex
}

func (c *Checker) acknowledgedPath() string {
	return filepath.Join(c.cluster.Config.DataDir, acknowledgedFile)
}

// loadAcknowledged reads what this host was told before its start. Without a readable file it knows nothing.
func (c *Checker) loadAcknowledged() {
	var stored Acknowledged
	text, err := durable.ReadBounded(c.acknowledgedPath(), acknowledgedSize)
	if err == nil {
		err = json.Unmarshal(text, &stored)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.log.Warn("how far the master's writes went is forgotten", "file", c.acknowledgedPath(), "err", err)
	}
	c.acknowledged.latest.Store(&stored)
}

// acknowledgedIn returns the revision of a lasting write that the master of term has acknowledged. It returns 0 if this
// host knows none, or its operator accepts lost writes.
func (c *Checker) acknowledgedIn(term uint64) uint64 {
	latest := c.acknowledged.latest.Load()
	if latest.Cluster != c.cluster.Identity.ClusterID() || latest.Term != term || c.cluster.Live.Load().AcceptLostWrites {
		return 0
	}
	return latest.Revision
}

// handleAcknowledged stores what the master tells of its writes.
func (c *Checker) handleAcknowledged(_ context.Context, from string, in Acknowledged) (cluster.Empty, error) {
	if state := c.cluster.Quorum.State(); state.Holder != from || state.Term != in.Term {
		return cluster.Empty{}, fmt.Errorf("%s does not hold term %d", from, in.Term)
	}
	in.Cluster = c.cluster.Identity.ClusterID()
	c.acknowledged.latest.Store(&in)
	if !c.acknowledged.writing.TryLock() {
		return cluster.Empty{}, errors.New("its disk has not finished the last write")
	}
	defer c.acknowledged.writing.Unlock()
	text, err := json.Marshal(in)
	if err != nil {
		return cluster.Empty{}, err
	}
	return cluster.Empty{}, overwrite(c.acknowledgedPath(), fmt.Appendf(nil, "%-*s\n", acknowledgedSize-1, text))
}

// overwrite replaces the content of a file by as many bytes, and waits until they are on the disk.
func overwrite(path string, content []byte) error {
	if info, err := os.Stat(path); err != nil || info.Size() != int64(len(content)) {
		return durable.Replace(path, content, 0o600)
	}
	file, err := os.OpenFile(path, os.O_WRONLY|unix.O_DSYNC, 0)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	return errors.Join(err, file.Close())
}
