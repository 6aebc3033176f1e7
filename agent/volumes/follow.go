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
func (t *Workload) followClaims(ctx context.Context) {
	backoff := wait.Backoff{First: 10 * time.Second, Longest: storage.RetryAfter}
	for wait.On(ctx, t.changed) {
		backoff.Reset()
		for wait.For(ctx, settleTime) && !t.syncClaims(ctx) {
			wait.ForOr(ctx, backoff.Next(), t.changed)
		}
	}
}

// syncClaims reports whether nothing is left to do.
func (t *Workload) syncClaims(ctx context.Context) (done bool) {
	inv, err := t.inventory(ctx)
	if err != nil {
		return kube.IsForbidden(err)
	}
	records, err := t.env.Records.List(ctx, t.RecordQuery())
	if err != nil {
		return kube.IsForbidden(err)
	}
	done = true
	var unprotected []string
	for _, v := range inv.bound() {
		namespace := v.Spec.ClaimRef.Namespace
		if recordOf(records, namespace) != nil {
			continue
		}
		if v.IsProtected() { // Its record was deleted, and the disks have it.
			t.env.Records.Enqueue(api.NamespaceApp(namespace))
			done = false
		}
		if inv.accepted[namespace] == "" || v.IsProtected() {
			unprotected = append(unprotected, claimRef(v))
		}
	}
	refusals := map[string]string{}
	for _, s := range records {
		if len(inv.orphans(&s.Record)) > 0 {
			done = false
			t.env.Records.Wake(s.Name)
		}
		if !s.Unsettled() && inv.matches(&s.Record) {
			continue
		}
		done = false
		awaited := len(s.Claims) > 0 && !t.env.Hosts.Alive(s.On.Host) && !t.env.Records.IsOff(&s.Record)
		if awaited || len(s.Gather) > 0 || s.Work != nil && !s.Work.OnlyWaits() {
			t.mu.Lock()
			refusals[s.Name] = t.refusals[s.Name]
			t.mu.Unlock()
			continue
		}
		r := automaticProtect(s.Name)
		switch p, _ := t.env.Records.Order(ctx, r); { // Other failures are passing.
		case slices.Contains(p.Obstacles, storage.Busy(s.Name)): // An operator's order has come first.
		case len(p.Obstacles) > 0:
			refusals[s.Name] = p.Obstacles[0]
		case s.Unsettled() && s.Failed != nil:
			refusals[s.Name] = s.Failed.Why
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unprotected, t.refusals = unprotected, refusals
	return done
}

// forgetRefusal ends the advice for a namespace, until its claims have been looked at again.
func (t *Workload) forgetRefusal(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.refusals, name)
}

func recordOf(records []*storage.Stored, namespace string) *storage.Stored {
	for _, s := range records {
		if s.Namespace() == namespace {
			return s
		}
	}
	return nil
}
