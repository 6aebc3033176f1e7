package membership

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/util/durable"
)

// A host says goodbye once. The person who typed `relevo leave`, or `relevo join --leave-old`, may be
// cut off after that and ask again, when the others have replaced this host and do not answer it any
// more. So the agent notes on disk that it has left. It also stores a Removal, which keeps the host out of
// the cluster after a restart. Only a host that has left alone gets none: it is the whole cluster, and a
// member again when its agent starts.

// departedFile holds the key of this host's certificate, as hex of peer.KeySum. If the host joins
// again, it has another key, and the file does not count.
const departedFile = "departed"

// Left returns how a host went from its former cluster, as its agent noted in dataDir. left is true if
// it said goodbye and is no member again since. removed is a sentence about its removal, "" if it was not
// removed.
func Left(dataDir string, was peer.Membership) (left bool, removed string) {
	if len(was.Key) == 0 {
		return false, "" // the notes cannot be assigned to a membership
	}
	if b, err := durable.ReadBounded(filepath.Join(dataDir, removedFile), maxRemoval); err == nil {
		if x, err := parseRemoval(b, was.Node, was.Key); err == nil && !x.Unconfirmed {
			removed = x.Text(was.Cluster)
		}
	}
	want := departedText(was.Key)
	b, err := durable.ReadBounded(filepath.Join(dataDir, departedFile), int64(len(want)))
	return err == nil && string(b) == want, removed
}

func departedText(key []byte) string { return hex.EncodeToString(key) + "\n" }

func (m *Manager) departedPath() string {
	return filepath.Join(m.cluster.Config.DataDir, departedFile)
}

// noteDeparted notes on disk that this host has left.
func (m *Manager) noteDeparted() error {
	return durable.Replace(m.departedPath(), []byte(departedText(m.cluster.Identity.KeySum())), 0o600)
}

// ForgetDeparted removes the note that this host has left.
func (m *Manager) ForgetDeparted() error {
	if err := os.Remove(m.departedPath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the note that this host had left: %w", err)
	}
	return nil
}
