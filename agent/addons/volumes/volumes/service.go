package volumes

import (
	"cmp"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
)

// A namespace can have one record for each service, and one of its own for the rest. A claim is in at most one of them.

// division tells which record each local claim of one namespace belongs to.
type division struct {
	inventory
	records   []*plan.Record
	consumers claims.Consumers
	services  map[string]string // the [api.ServiceApp] of each claim that is not excluded, whether it has a record or not
}

// recordsIn returns the records of a namespace and of its services.
func recordsIn(all []*storage.Stored, namespace string) (records []*plan.Record) {
	for _, stored := range all {
		if stored.Namespace() == namespace {
			records = append(records, &stored.Record)
		}
	}
	return records
}

// divide assigns the claims of a namespace, given its records and consumers.
func (inv inventory) divide(namespace string, records []*plan.Record, consumers claims.Consumers) division {
	div := division{inventory: inv, records: records, consumers: consumers, services: map[string]string{}}
	fixed := map[string]string{}
	sites := map[string]string{}
	var names []string
	for _, volume := range inv.boundIn(namespace) {
		claim := volume.Spec.ClaimRef.Name
		if site := volume.Site(); site != "" {
			sites[claim] = fmt.Sprint(site, inv.isAccepted(volume)) // What is unprotected on purpose joins no other part.
		}
		owner := cmp.Or(div.successor(claim), div.holder(volume))
		if owner == nil && !div.excluded(claim) {
			owner = div.heir(volume)
		}
		if owner != nil && owner.IsService() && !owner.Excludes(claim) {
			fixed[claim] = api.AppService(owner.Name)
		} else if div.excluded(claim) { // It ties no services together.
			continue
		}
		names = append(names, claim)
	}
	for claim, service := range consumers.Services(names, fixed, sites) {
		div.services[claim] = api.ServiceApp(namespace, service)
	}
	return div
}

// find returns the first record that is selected, or nil.
func (div division) find(selected func(*plan.Record) bool) *plan.Record {
	if i := slices.IndexFunc(div.records, selected); i >= 0 {
		return div.records[i]
	}
	return nil
}

// record returns the record with a name, or nil.
func (div division) record(name string) *plan.Record {
	return div.find(func(r *plan.Record) bool { return r.Name == name })
}

// holder returns the record that has a volume, or nil.
func (div division) holder(volume claims.Volume) *plan.Record {
	return div.find(func(r *plan.Record) bool { return claimOf(r, volume) != nil })
}

// successor returns the service that is taking a claim over from the namespace, or nil.
func (div division) successor(claim string) *plan.Record {
	return div.find(func(r *plan.Record) bool { return slices.Contains(r.Inherits, claim) })
}

// excluded reports whether any record excludes a claim.
func (div division) excluded(claim string) bool {
	return div.find(func(r *plan.Record) bool { return r.Excludes(claim) }) != nil
}

// joining returns the bound volumes that belong in a record, and are in none.
func (div division) joining(record *plan.Record) []claims.Volume {
	return slices.DeleteFunc(div.unrecorded(record), func(v claims.Volume) bool {
		service := div.services[v.Spec.ClaimRef.Name]
		heir := div.heir(v)
		switch {
		case service == "" || div.holder(v) != nil || (v.IsProtected() && v.Record() != record.Name):
			return true
		case heir != nil && !heir.IsService():
			return heir.Name != record.Name
		case record.IsService():
			return service != record.Name
		}
		return div.record(service) != nil || div.accepted[acceptedKey(v)] != ""
	})
}

// handsOver reports whether a record has to give a claim up to a service.
func (div division) handsOver(record *plan.Record, claim plan.Claim) bool {
	return !record.IsService() && div.successor(claim.Name) != nil
}

// leaves reports whether a claim no longer belongs in its record.
func (div division) leaves(record *plan.Record, claim plan.Claim) bool {
	return !div.isBound(originalVolume(claim)) || record.Excludes(claim.Name) || div.handsOver(record, claim)
}

// matches reports whether a record has exactly the claims that belong in it.
func (div division) matches(record *plan.Record) bool {
	return len(div.joining(record)) == 0 &&
		!slices.ContainsFunc(record.Claims, func(c plan.Claim) bool { return div.leaves(record, c) })
}

// whyTied names a pod that mounts claims of a record and of another, so that neither can move, or returns "". Of the
// two it reports the one that is to take the other's claims. Only the operator unites them, since that may restart pods.
func (div division) whyTied(record *plan.Record) string {
	for _, other := range div.records {
		if other.Name >= record.Name || other.Unprotecting { // The namespace's own record sorts first.
			continue
		}
		command := api.AppCommand("protect", record.Name)
		if other.IsService() {
			command = api.AppCommand("unprotect", other.Name)
		}
		for _, claim := range other.ClaimNames() {
			if pod := div.consumers.Sharing(claim, record.ClaimNames()); pod != "" && div.successor(claim) == nil {
				return pod + " also mounts the claim " + claim + " of " + api.AppSubject(other.Name) +
					", so neither can change its host: " + command + " lets that claim join " + api.AppPath(record.Name)
			}
		}
	}
	return ""
}

// serviceTitles returns what commands call the services that have a record.
func (div division) serviceTitles() (titles []string) {
	for _, record := range div.records {
		if record.IsService() {
			titles = append(titles, api.AppPath(record.Name))
		}
	}
	return titles
}
