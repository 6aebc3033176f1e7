package steps

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
)

// A restore of the cluster turns back all that Kubernetes knows of an application, and not its data. So the hosts keep
// the master's record, too, and no new pod gets the data until the master has compared the two.
const (
	Load    = "app-load"    // returns the [State] by name
	Store   = "app-store"   // replaces it
	Hold    = "app-hold"    // hides the data from new pods. Those that run keep their mounts
	Unhold  = "app-unhold"  // takes that back, after a restore that has not happened
	Release = "app-release" // takes it back once no pod uses the data that Kubernetes has forgotten
)

const (
	stateDir = ".state"
	heldDir  = "held"
	// holdLimit is how long held data waits for a new master. Then any step takes it back into use.
	holdLimit = 15 * time.Minute
)

// Revision orders the records of an application.
type Revision struct {
	Cluster string `json:"cluster"` // the UID of kube-system, which a restore keeps
	// Epoch grows when the data gets another host or another release. It follows the clock where it can, so that of
	// two masters that knew nothing of each other the later one wins.
	Epoch  int64 `json:"epoch"`
	Serial int64 `json:"serial"` // grows with each other change
}

// After reports whether r is a later revision than o, in the same cluster.
// Epoch, which grows when the data gets another host or release, decides first. Serial counts the other changes.
func (r Revision) After(o Revision) bool {
	return r.Cluster == o.Cluster && (r.Epoch > o.Epoch || (r.Epoch == o.Epoch && r.Serial > o.Serial))
}

// State is what a host keeps for the master.
type State struct {
	Revision Revision `json:"revision,omitzero"`
	Content  []byte   `json:"content,omitempty"` // none = the application was purged
	Held     bool     `json:"held,omitempty"`
	Seal     Seal     `json:"seal,omitzero"`
}

// Seal proves that a master has written a [State], since any host could claim to have a newer one. It is empty in a
// cluster that is not restricted.
type Seal struct {
	CA        string `json:"ca"` // the fingerprint
	Signature []byte `json:"signature"`
	// Crosses lead to that CA from the last ones before it, which a master has after the restore of an older backup.
	Crosses [][]byte `json:"crosses,omitempty"`
}

// StatePath returns the file with the [State] of an application.
func StatePath(root, name string) string { return filepath.Join(root, stateDir, name+".json") }

// heldPath returns where a workload's data is hidden from new pods during a restore of the cluster.
func (h Host) heldPath(name string) string { return filepath.Join(h.Root, name, heldDir) }

// holdMarkerPath returns the file whose time tells when a workload's data was hidden for a restore.
func (h Host) holdMarkerPath(name string) string { return filepath.Join(h.Run, "app-"+name+".held") }

// ReadState returns the record that this host has saved for a workload. A missing or damaged file gives the zero
// State, since other hosts have the record, too.
func ReadState(root, name string) (state State) {
	if readJSON(StatePath(root, name), &state) != nil {
		return State{}
	}
	return state
}

// state returns the saved record of a workload, and whether its data is hidden for a restore.
func (h Host) state(name string) State {
	state := ReadState(h.Root, name)
	state.Held = exists(h.heldPath(name))
	return state
}

// loadRecord returns the saved [State] of the step's workload, keyed by its name. The other records of its
// namespace are named too, with an empty State.
func (t *task) loadRecord(context.Context) (any, error) {
	states := map[string]State{}
	entries, _ := os.ReadDir(filepath.Join(t.host.Root, stateDir)) // There may be none.
	for _, entry := range entries {
		name, isState := strings.CutSuffix(entry.Name(), ".json")
		if isState && isNamespace(name) && api.AppNamespace(name) == api.AppNamespace(t.args.Name) {
			states[name] = State{}
		}
	}
	states[t.args.Name] = t.host.state(t.args.Name)
	return states, nil
}

// knownRecords returns the names under which this host has a directory or a saved record. It returns nil if it cannot
// tell, or they would not fit into an answer.
func (h Host) knownRecords() map[string]bool {
	const maxBytes = 32 << 10
	names := map[string]bool{}
	size := 0
	for dir, suffix := range map[string]string{h.Root: "", filepath.Join(h.Root, stateDir): ".json"} {
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		for _, entry := range entries {
			if name, found := strings.CutSuffix(entry.Name(), suffix); found && !names[name] {
				names[name] = true
				size += len(name) + len(`"":true,`)
			}
		}
	}
	if size > maxBytes {
		return nil
	}
	return names
}

// storeRecord saves the master's record on this host's disk, unless that has a newer one.
func (t *task) storeRecord(context.Context) error {
	if t.args.State == nil {
		return errors.New("the step has no state to store")
	}
	if err := t.checkRevision(); err != nil {
		return err
	}
	if !t.args.Trace || len(t.args.State.Content) == 0 {
		t.endTrace()
	}
	if err := os.MkdirAll(filepath.Join(t.host.Root, stateDir), 0o700); err != nil {
		return err
	}
	return writeJSON(StatePath(t.host.Root, t.args.Name), t.args.State)
}

// checkRevision fails if this host has saved a newer record than the master's, as after a restore of the cluster.
func (t *task) checkRevision() error {
	if t.host.state(t.args.Name).Revision.After(t.args.Revision) {
		return &step.Error{Code: CodeOutdated, Text: "this host has a newer record of " + t.args.Name + " than the master"}
	}
	return nil
}

// hideData prepares this host for a restore of the cluster, whose older objects could start pods on the wrong data. It
// renames a workload's "data" to "held", so that no new pod can mount it; running pods keep their mounts. It does so
// for workloads in args.Names, those used by a pod, and namespaces that are no longer protected. It returns, by name,
// the workloads that the next master has to check, and whether each is hidden.
func (t *task) hideData(context.Context) (any, error) {
	if err := os.WriteFile(t.host.copiesHeldPath(), nil, 0o600); err != nil {
		return nil, err
	}
	toCheck := map[string]State{}
	// Report each namespace that was ever protected here: the backup may contain outdated PersistentVolumes for it.
	namespaceRecords, _ := filepath.Glob(StatePath(t.host.Root, api.NamespaceApp("*")))
	for _, path := range namespaceRecords {
		toCheck[strings.TrimSuffix(filepath.Base(path), ".json")] = State{}
	}
	entries, _ := os.ReadDir(t.host.Root) // Most hosts have none.
	for _, e := range entries {
		name := e.Name()
		dir := filepath.Join(t.host.Root, e.Name(), "data")
		used := exists(dir) && (slices.Contains(t.args.Names, name) || len(t.host.PodsUsingData(name)) > 0)
		// A claim that leaves the protection is moved out of dir, and leaves a symbolic link under its name. An old
		// PersistentVolume from the backup would follow that link, perhaps to a later claim with the same name.
		hasLeftoverLinks := onlyLinks(name, dir)
		// A host that was away when the protection ended still has outdated data, and links to it at the original paths.
		_, wasProtected := toCheck[name]
		mayBeOutdated := wasProtected && exists(dir)
		alreadyHidden := exists(t.host.heldPath(name))
		mustHide := used || hasLeftoverLinks || mayBeOutdated || alreadyHidden
		if !mustHide {
			continue
		}
		// The time of this empty file starts, or restarts, the holdLimit after which the data comes back.
		if err := os.WriteFile(t.host.holdMarkerPath(name), nil, 0o600); err != nil {
			return nil, err
		}
		// A mount point cannot be renamed, which must not keep the others from being held.
		renamed := renameDurably(dir, t.host.heldPath(name)) == nil
		if renamed && isNamespace(name) {
			// A namespace's volumes are hostPaths, which the runtime would create anew, empty, when it restarts a
			// container. A deliberately broken link prevents that.
			_ = os.Symlink("held-for-a-restore", dir)
		}
		toCheck[name] = State{Held: exists(t.host.heldPath(name))}
	}
	return toCheck, nil
}

// checkOrExpireHold fails while the workload's data is hidden for a restore of the cluster. If the hold has expired, because
// its marker file is older than holdLimit or was lost in a reboot, it renames the data back into place instead.
func (t *task) checkOrExpireHold() error {
	if !exists(t.host.heldPath(t.args.Name)) {
		return nil
	}
	if marker, err := os.Stat(t.host.holdMarkerPath(t.args.Name)); err == nil && time.Since(marker.ModTime()) < holdLimit {
		return &step.Error{Code: CodeOutdated, Text: "the data of " + t.args.Name + " is held while the cluster is restored"}
	}
	return t.unhideData(t.args.Name)
}

// unhideData renames a workload's hidden directory back to "data", after a restore of the cluster. If other data is
// there by now, the hidden directory is set aside instead.
func (t *task) unhideData(name string) error {
	if !exists(t.host.heldPath(name)) {
		return nil
	}
	dir := filepath.Join(t.host.Root, name, "data")
	_ = os.Remove(dir) // Removes only an empty directory, or the placeholder link.
	if exists(dir) {   // A step that was under way has put a copy in place.
		dir = t.host.newAsidePath(name)
	}
	return renameDurably(t.host.heldPath(name), dir)
}

// unhideAll brings back the hidden data of all named workloads, after a restore that has not happened.
func (t *task) unhideAll(context.Context) error {
	err := os.RemoveAll(t.host.copiesHeldPath())
	for _, name := range t.args.Names {
		err = errors.Join(err, t.unhideData(name))
	}
	return err
}

// unhideWhenUnused fails while a pod that is not in args.Pods uses the data. Otherwise it brings back the data, if hideData has
// hidden it.
// A pod that the restored cluster has forgotten must end first, or it would write beside its replacement.
func (t *task) unhideWhenUnused(context.Context) error {
	for _, pod := range t.host.PodsUsingData(t.args.Name) {
		if !slices.Contains(t.args.Pods, pod) {
			return fmt.Errorf("waiting for the kubelet to end the pod %s, which still uses the data", pod)
		}
	}
	return t.unhideData(t.args.Name)
}
