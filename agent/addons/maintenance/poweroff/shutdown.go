package poweroff

import (
	"context"
	"errors"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

const (
	// holdLimit is how long the last copies may delay a shutdown. It is systemd's own limit for a container.
	holdLimit = 90 * time.Second
	// stopReserve is the time that the agent needs to stop afterwards: TimeoutStopSec= of its unit.
	stopReserve = 45 * time.Second
	// holdCallLimit keeps a master that has just gone from using up the time.
	holdCallLimit = 5 * time.Second
)

// Hold delays a shutdown of this host that relevo has not ordered, until the volumes that are copied each minute have their
// last copies. kured, for one, reboots as soon as its drain has ended.
type Hold struct {
	cluster  *cluster.Directory
	switcher *switchover.Switcher
	storage  *storage.Service
}

// NewHold returns the Hold of an agent.
func NewHold(directory *cluster.Directory, switcher *switchover.Switcher, store *storage.Service) *Hold {
	return &Hold{cluster: directory, switcher: switcher, storage: store}
}

// AwaitLastCopies is called when the agent stops. It returns at once unless the whole host does. `relevo reboot` and
// `relevo poweroff` have made their own copies.
func (h *Hold) AwaitLastCopies(ctx context.Context) {
	if h.cluster.OwnAbsence().Reason != cluster.AgentStops || !h.storage.NeedsLastCopies() || h.storage.Hosts.Paused() || !h.otherCandidateStays() {
		return
	}
	manager := systemd.NewManager()
	defer manager.Close()
	if !manager.ShuttingDown(ctx) {
		return
	}
	notifier := systemd.NewNotifier()
	notifier.ExtendTimeout(holdLimit + stopReserve)
	h.switcher.HandOver(ctx, h.cluster.Config.Node+" is being shut down") // systemd is ending the control plane here.
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, holdLimit)
	defer cancel()
	notifier.ExtendTimeout(holdLimit + stopReserve)
	if err := wait.Retry(ctx, 0, func() error { return h.checkLastCopies(ctx) }); err != nil {
		h.cluster.Log.Warn("the host shuts down without the last copies of its volumes", "err", err)
		return
	}
	h.cluster.Log.Info("no volume waits for its last copy", "took", time.Since(began).Round(time.Millisecond))
}

// checkLastCopies fails while a last copy is pending. The error is permanent if no master could make it.
func (h *Hold) checkLastCopies(ctx context.Context) error {
	if !h.otherCandidateStays() {
		return wait.Permanent(errors.New("no other candidate stays on"))
	}
	ctx, cancel := context.WithTimeout(ctx, holdCallLimit)
	defer cancel()
	pending, err := h.storage.AnnounceShutdown(ctx)
	if len(pending) > 0 {
		return errors.New("waiting for " + api.SomeOf(pending))
	}
	return err
}

// otherCandidateStays reports whether another host is the master or could become it, and is not stopping too.
func (h *Hold) otherCandidateStays() bool {
	return slices.ContainsFunc(h.cluster.KnownMembers(), func(m gossip.Member) bool {
		isCandidate := m.Node != h.cluster.Config.Node && m.Tags[cluster.TagCandidate] != ""
		return isCandidate && m.Status == gossip.Alive && !h.cluster.ExcusedAbsence(m).OutlastsRestart()
	})
}
