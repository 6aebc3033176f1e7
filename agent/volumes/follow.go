package volumes

import (
	"context"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/util/wait"
)

// followClaims keeps the records of protected namespaces equal to their claims, and notes the unprotected claims. It
// sleeps while no PersistentVolume changes.
func (w *Workload) followClaims(ctx context.Context) {
	backoff := wait.Backoff{First: 10 * time.Second, Longest: storage.RetryAfter}
	for wait.On(ctx, w.changed) {
		backoff.Reset()
		for wait.For(ctx, settleTime) && !w.syncClaims(ctx) {
			wait.ForOr(ctx, backoff.Next(), w.changed)
		}
	}
}

// syncClaims reports whether nothing is left to do.
func (w *Workload) syncClaims(ctx context.Context) (done bool) {
	inv, err := w.readInventory(ctx)
	if err != nil {
		return kube.IsForbidden(err)
	}
	records, err := w.env.Records.List(ctx, w.RecordQuery())
	if err != nil {
		return kube.IsForbidden(err)
	}
	done = true
	var unprotected []string
	for _, volume := range inv.bound() {
		namespace := volume.Spec.ClaimRef.Namespace
		if recordOf(records, namespace) != nil {
			continue
		}
		if volume.IsProtected() { // Its record was deleted, and the disks have it.
			w.env.Records.Enqueue(api.NamespaceApp(namespace))
			done = false
		}
		if inv.accepted[namespace] == "" || volume.IsProtected() {
			unprotected = append(unprotected, claimRef(volume))
		}
	}
	refusals := map[string]string{}
	for _, stored := range records {
		if len(inv.orphans(&stored.Record)) > 0 {
			done = false
			w.env.Records.Wake(stored.Name)
		}
		if !stored.ClaimsChanging() && inv.matches(&stored.Record) {
			continue
		}
		done = false
		awaited := len(stored.Claims) > 0 &&
			!w.env.Hosts.Alive(stored.Primary.Host) &&
			!w.env.Records.PrimaryIsOff(&stored.Record)
		if awaited || len(stored.GatherRoute) > 0 || (stored.Work != nil && !stored.Work.OnlyAwaitsPods()) {
			w.mu.Lock()
			refusals[stored.Name] = w.refusals[stored.Name]
			w.mu.Unlock()
			continue
		}
		request := automaticProtect(stored.Name)
		result, _ := w.env.Records.Submit(ctx, request)
		switch { // Other failures are passing.
		case slices.Contains(result.Obstacles, storage.BusyMessage(stored.Name)): // An operator's order has come first.
		case len(result.Obstacles) > 0:
			refusals[stored.Name] = result.Obstacles[0]
		case stored.ClaimsChanging() && stored.Failed != nil:
			refusals[stored.Name] = stored.Failed.Why
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unprotected = unprotected
	w.refusals = refusals
	return done
}

// forgetRefusal stops reporting why a namespace is not fully protected, until its claims are checked again.
func (w *Workload) forgetRefusal(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.refusals, name)
}

// recordOf returns the record of a namespace, or nil.
func recordOf(records []*storage.Stored, namespace string) *storage.Stored {
	for _, stored := range records {
		if stored.Namespace() == namespace {
			return stored
		}
	}
	return nil
}
