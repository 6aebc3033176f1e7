package readiness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/util/durable"
)

// PathFacts is the call with which a standby asks the master what it runs.
const PathFacts = "/v1/facts"

// masterFacts holds what the last master other than this host reported about its control plane. It is kept on
// disk, since it is needed most when that master is gone.
type masterFacts struct {
	Node  string             `json:"node"`
	Term  uint64             `json:"term"`
	Facts controlplane.Facts `json:"facts"`
}

// maxFactsBytes limits the size of the file, in bytes.
const maxFactsBytes = 64 << 10

func masterFactsPath(dataDir string) string { return filepath.Join(dataDir, "master.json") }

// fetchMasterFacts asks the present master for its facts.
func (c *Checker) fetchMasterFacts(ctx context.Context) (masterFacts, error) {
	state := c.cluster.Quorum.State()
	if state.Holder == "" || state.Holder == c.node || state.Released {
		return masterFacts{}, errors.New("no other host is the master")
	}
	master := masterFacts{Node: state.Holder, Term: state.Term}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := c.cluster.Port.PostJSON(ctx, state.Holder, PathFacts, cluster.Empty{}, &master.Facts); err != nil {
		return master, err
	}
	if master.Facts.Kind == "" {
		return master, errors.New("the master has not inspected itself yet")
	}
	return master, nil
}

// handleFacts returns to a standby what this host runs as the master. The facts are empty until it has inspected that.
func (c *Checker) handleFacts(context.Context, string, cluster.Empty) (controlplane.Facts, error) {
	own, _, _ := c.Programs()
	if own.Idle() {
		return controlplane.Facts{}, nil // still the facts of a standby: this host has only just become the master
	}
	return own, nil
}

// Programs returns the facts of this host's control plane, and the name and facts of the last master other than
// this host.
func (c *Checker) Programs() (own controlplane.Facts, master string, theirs controlplane.Facts) {
	inspection := &c.inspection
	inspection.mu.Lock()
	defer inspection.mu.Unlock()
	return inspection.facts, inspection.master.Node, inspection.master.Facts
}

// readMasterFacts reads the stored facts of the last master. They are empty if the file does not exist.
func readMasterFacts(path string) (m masterFacts, err error) {
	text, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return m, nil
	case err != nil:
		return m, err
	case len(text) > maxFactsBytes:
		return m, fmt.Errorf("%s is larger than %d KiB", path, maxFactsBytes>>10)
	}
	err = json.Unmarshal(text, &m)
	return m, err
}

func writeMasterFacts(path string, m masterFacts) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if len(text) > maxFactsBytes {
		return fmt.Errorf("the master's facts are larger than %d KiB", maxFactsBytes>>10)
	}
	return durable.Replace(path, text, 0o600)
}
