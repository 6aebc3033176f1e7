package volumes

import (
	"context"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// followClaims keeps the records of protected namespaces equal to their claims, and notes the unprotected claims. It
// sleeps while no PersistentVolume changes. After a change it waits settleTime for related changes, and retries
// syncClaims with backoff until nothing is left to do.
func (w *Workload) followClaims(ctx context.Context) {
	backoff := wait.Backoff{First: 10 * time.Second, Longest: storage.RetryAfter}
	for wait.On(ctx, w.changed) {
		backoff.Reset()
		for wait.For(ctx, settleTime) && !w.syncClaims(ctx) {
			wait.ForOr(ctx, backoff.Next(), w.changed)
		}
	}
}

// syncClaims requests a protect for each namespace whose claims differ from its record, and wakes the workers of
// namespaces that need repair. It updates w.refusals and w.unprotected for the status. It returns true if no retry is
// needed: all records match.
func (w *Workload) syncClaims(ctx context.Context) (done bool) {
	inv, err := w.readInventory(ctx)
	var records []*storage.Stored
	if err == nil {
		records, err = w.env.Records.List(ctx, w.RecordQuery())
	}
	w.env.Records.NoteAccess("list the volumes", err)
	if err != nil {
		return false
	}
	seen := ctx
	if len(records) > 0 { // The pods take four requests for each namespace.
		seen = kube.WithView(ctx)
	}
	divisions, err := w.divideProtected(seen, inv, records)
	if err != nil {
		return false
	}
	done = true
	uncopied := map[string][]claims.Volume{} // by namespace
	for _, volume := range inv.bound() {
		ref := volume.Spec.ClaimRef
		div := divisions[ref.Namespace]
		covered := div.record(api.NamespaceApp(ref.Namespace)) != nil || div.record(div.services[ref.Name]) != nil || div.excluded(ref.Name)
		// A protected volume without a record means that the record's ConfigMap was deleted. Enqueue has a worker
		// recover the record from the hosts' disks.
		lostRecord := volume.IsProtected() && div.record(volume.Record()) == nil
		if lostRecord {
			w.env.Records.Enqueue(volume.Record())
			done = false
		}
		if lostRecord || (!covered && !inv.isAccepted(volume)) {
			uncopied[ref.Namespace] = append(uncopied[ref.Namespace], volume)
		}
	}
	unprotected := w.claimsAtRisk(seen, inv, uncopied)
	refusals := map[string]refusal{}
	for _, stored := range records {
		if inv.needsRepair(&stored.Record) {
			done = false
			w.env.Records.Wake(stored.Name)
		}
		if div := divisions[stored.Namespace()]; !stored.ClaimsChanging() && div.matches(&stored.Record) {
			refusals[stored.Name] = refusal{why: div.whyTied(&stored.Record)}
			continue
		}
		done = false
		refusals[stored.Name] = w.requestProtect(ctx, &stored.Record)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unprotected = unprotected
	w.refusals = refusals
	return done
}

// needsRepair reports whether a record's worker has to mend protected volumes that the record lacks, as after a restore
// of the cluster, or to note the fates of former claims.
func (inv inventory) needsRepair(record *plan.Record) bool {
	return len(inv.orphans(record)) > 0 || inv.hasOutdatedFates(record)
}

// claimsAtRisk returns the sorted claims of some volumes, without those that an operator replicates.
func (w *Workload) claimsAtRisk(ctx context.Context, inv inventory, byNamespace map[string][]claims.Volume) (refs []string) {
	for namespace, volumes := range byNamespace {
		if len(volumes) > 1 {
			if consumers, err := w.consumers(ctx, namespace); err == nil { // In doubt all are reported.
				volumes = consumers.WithoutReplicas(volumes, inv.claims)
			}
		}
		for _, volume := range volumes {
			refs = append(refs, claimRef(volume))
		}
	}
	slices.Sort(refs)
	return refs
}

// divideProtected returns the division of each namespace that has a record.
func (w *Workload) divideProtected(ctx context.Context, inv inventory, all []*storage.Stored) (_ map[string]division, err error) {
	divisions := map[string]division{}
	for _, stored := range all {
		namespace := stored.Namespace()
		if _, known := divisions[namespace]; known {
			continue
		}
		records := recordsIn(all, namespace)
		var consumers claims.Consumers
		if slices.ContainsFunc(records, (*plan.Record).IsService) { // Otherwise the pods make no difference.
			if consumers, err = w.consumers(ctx, namespace); err != nil {
				return nil, err
			}
		}
		divisions[namespace] = inv.divide(namespace, records, consumers)
	}
	return divisions, nil
}

// requestProtect asks the controller to bring a record in line with its claims, and returns why that is refused.
// While the record is busy or its primary is silent, it asks nothing and returns the last refusal.
func (w *Workload) requestProtect(ctx context.Context, record *plan.Record) refusal {
	// The primary is the host with the data. It is silent if it neither answers nor is known to be off.
	primarySilent := len(record.Claims) > 0 && !w.env.Hosts.Alive(record.Primary.Host) && !w.env.Records.PrimaryIsOff(record)
	// GatherRoute has pending moves. An operation that only waits for its pods may be replaced, so it does not count.
	busy := len(record.GatherRoute) > 0 || (record.Work != nil && !record.Work.OnlyAwaitsPods())
	if primarySilent || busy {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.refusals[record.Name]
	}
	result, _ := w.env.Records.Submit(ctx, automaticProtect(record.Name)) // An error without an obstacle is temporary.
	switch {
	case result.Busy: // An operator's request has come first.
		return refusal{}
	case len(result.Obstacles) > 0:
		return refusal{why: result.Obstacles[0], claimToExclude: result.ClaimToExclude}
	case record.ClaimsChanging() && record.Failed != nil: // This attempt was not refused, but the last one failed halfway.
		return refusal{why: record.Failed.Why}
	}
	return refusal{}
}

// forgetRefusal stops reporting why a namespace is not fully protected, until its claims are checked again.
func (w *Workload) forgetRefusal(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.refusals, name)
}

// recordOf returns the record with a name, or nil.
func recordOf(records []*storage.Stored, name string) *storage.Stored {
	for _, stored := range records {
		if stored.Name == name {
			return stored
		}
	}
	return nil
}
