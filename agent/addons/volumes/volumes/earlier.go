package volumes

import (
	"context"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
)

// This file finds and reports the claims that run without their earlier data. recall.go brings it back.

// boundTo returns the volume of a claim, and whether there is one.
func (inv inventory) boundTo(namespace, claim string) (claims.Volume, bool) {
	for _, volume := range inv.volumes {
		if ref := volume.Spec.ClaimRef; ref != nil && ref.Namespace == namespace && ref.Name == claim && inv.isBound(volume) {
			return volume, true
		}
	}
	return claims.Volume{}, false
}

// wasRolledBack reports whether a claim has a volume again that it had before, as after a restore of the cluster. The
// volume that it had in between is then no earlier data.
func (inv inventory) wasRolledBack(record *plan.Record, claim string) bool {
	volume, bound := inv.boundTo(record.Namespace(), claim)
	return bound && slices.ContainsFunc(record.FormerClaims, matchesVolume(volume))
}

// fateOf returns what has become of a former claim by now.
func (inv inventory) fateOf(record *plan.Record, former plan.FormerClaim) plan.Fate {
	if former.Fate == "" {
		return ""
	}
	released := inv.currentVolume(former.Claim)
	ref := released.Spec.ClaimRef
	present, bound := inv.boundTo(record.Namespace(), former.Name)
	switch {
	case released.Metadata.UID == "" || ref == nil || ref.Name != former.Name || inv.isBound(released):
		return "" // The owner has deleted the volume, or is giving it to a claim.
	case !bound || record.Excludes(former.Name):
		return plan.Deleted
	case storage.EqualJSON(present.Spec.Placement, released.Spec.Placement): // The provisioner has used the directory again.
		return ""
	}
	return plan.Replaced
}

// updateFates brings the former claims of a record up to date, and reports whether that has changed it.
func (inv inventory) updateFates(record *plan.Record) (changed bool) {
	for i, former := range record.FormerClaims {
		record.FormerClaims[i].Fate = inv.fateOf(record, former)
		changed = changed || record.FormerClaims[i].Fate != former.Fate
	}
	return changed
}

// hasOutdatedFates reports whether [inventory.updateFates] would change a record.
func (inv inventory) hasOutdatedFates(record *plan.Record) bool {
	return slices.ContainsFunc(record.FormerClaims, func(f plan.FormerClaim) bool { return inv.fateOf(record, f) != f.Fate })
}

// noteReplacements finds the joining claims that replace deleted ones, before their first copy is made. That they are
// empty is then no further loss: the warning about the earlier data has the better advice.
func (t *task) noteReplacements(ctx context.Context) error {
	record := t.Record
	if !record.DeletedSince(time.Time{}) {
		return nil
	}
	inv, err := t.workload.readInventory(ctx)
	if err != nil {
		return err
	}
	inv.updateFates(record)
	for _, claim := range record.Claims {
		if claim.Joining && slices.Contains(record.EarlierClaims(), claim.Name) && (record.Shrunk == nil || record.ShrankWithout(claim.Name)) {
			record.Work.AcceptEmpty = true
		}
	}
	return nil
}

// heir returns the record that has had an earlier claim of a volume's name, and so gets this one too, or nil. A service
// thereby keeps its settings. A namespace insists only while it has earlier data to give.
func (div division) heir(volume claims.Volume) *plan.Record {
	var heir *plan.Record
	var last plan.FormerClaim
	for _, record := range div.records {
		if record.Primary.Host == "" || record.Unprotecting { // A record that is only planned has no primary yet.
			continue
		}
		if slices.ContainsFunc(record.FormerClaims, matchesVolume(volume)) { // This very claim has left it.
			return nil
		}
		for _, former := range record.FormerClaims {
			if former.Name == volume.Spec.ClaimRef.Name && (record.IsService() || former.Fate != "") && !former.At.Before(last.At) {
				heir = record
				last = former
			}
		}
		// The deleted claim may not even have been handed back yet.
		if slices.ContainsFunc(record.Claims, func(c plan.Claim) bool {
			return c.Name == volume.Spec.ClaimRef.Name && !div.isBound(originalVolume(c))
		}) {
			return record
		}
	}
	return heir
}

// checkEarlierData keeps an order from parting a claim and its earlier data, and reminds of that data.
func (d *draft) checkEarlierData() {
	if d.Request.Automatic {
		return
	}
	whole := d.division.record(api.NamespaceApp(d.Record.Namespace()))
	if whole != nil && d.Record.IsService() && d.Request.Verb == api.VerbVolumeProtect {
		for _, claim := range whole.EarlierClaims() {
			if d.division.services[claim] == d.Record.Name {
				d.Refuse("its claim %s runs without its earlier data, which %s has: %s", claim, api.AppSubject(whole.Name), whole.EarlierAdvice())
			}
		}
	}
	if len(d.Record.EarlierData()) > 0 && d.Request.Verb != api.VerbAppRestore {
		d.Warn("it runs without its earlier data: " + d.workload.describeEarlier(d.Record))
	}
}

// describeEarlier tells where the earlier data of a record is, and what could still lose it.
func (w *Workload) describeEarlier(record *plan.Record) string {
	var parts []string
	for _, former := range record.EarlierData() {
		host := former.Place.Host
		text := "the claim " + former.Name + " was deleted at " + former.At.UTC().Format("2006-01-02 15:04") +
			" UTC and created again, and its data is in " + former.ReturnedPath + " on " + host
		switch usable := storage.Usable(w.env.Hosts, host); {
		case usable:
			text += ", where it stays also after a move or failover"
		case former.FirstCopy.IsZero():
			text += ", which is not available, and it was never copied"
		default:
			text += ", which is not available, so only a copy from before the deletion could bring it back"
		}
		parts = append(parts, text)
	}
	const shown = 2
	if len(parts) > shown {
		parts = append(parts[:shown], "the same goes for "+api.SomeOf(record.EarlierClaims()[shown:]))
	}
	return strings.Join(parts, "; ")
}

// earlierProblem returns the problem of a record that runs without its earlier data, or nil.
func (w *Workload) earlierProblem(record *plan.Record) *api.Problem {
	recalls := record.Work != nil && len(record.Work.Recalls) > 0
	if len(record.EarlierData()) == 0 || record.Unprotecting || recalls {
		return nil
	}
	return &api.Problem{
		Severity: api.Warning,
		Code:     api.CodeVolumeReplaced,
		Values:   api.Values{Name: api.AppPath(record.Name)},
		What:     api.AppSubject(record.Name) + " runs without its earlier data",
		Why:      w.describeEarlier(record),
		Do:       record.EarlierAdvice(),
	}
}
