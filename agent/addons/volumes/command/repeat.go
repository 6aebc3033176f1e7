package command

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/plaintext"
)

// A master refuses some orders that are carried out already, and carries others out again. So the command compares an
// order with the master's lists first. In doubt it gives the order.

// withoutFulfilled drops the orders of one command that would change nothing.
func withoutFulfilled(ctx context.Context, c *api.Client, orders []api.Order) []api.Order {
	verb := orders[0].Verb
	if verb == api.VerbAppCopy || verb == api.VerbAppRestore || verb == api.VerbAppUpdate { // The master plans an empty update.
		return orders
	}
	apps, err := c.Apps(ctx)
	if err != nil || apps.Unknown != "" {
		return orders
	}
	var claims []api.Volume
	if verb == api.VerbVolumeProtect || verb == api.VerbVolumeUnprotect {
		list, err := c.Volumes(ctx)
		if err != nil || list.Omitted > 0 || !list.AsOf.IsZero() {
			return orders
		}
		for _, row := range list.Volumes {
			row.App = recordFor(list, row)
			claims = append(claims, row)
		}
	}
	return slices.DeleteFunc(orders, func(o api.Order) bool {
		return isFulfilled(o, apps.WithNamespaces(), claims) && isConfirmedByPlan(ctx, c, o)
	})
}

// isFulfilled reports whether the records and the claims are as an order wants them. Each claim names the record that
// has it, or would get it.
func isFulfilled(o api.Order, records []api.App, claims []api.Volume) bool {
	name := strings.ToLower(o.To)
	record := recordNamed(records, name)
	claims = slices.DeleteFunc(slices.Clone(claims), func(v api.Volume) bool { return v.App != name && v.Service != name })
	if namespace := api.AppNamespace(name); namespace != "" && o.Verb == api.VerbAppStop { // `relevo volume cancel`
		isKnown := record != nil || (name == api.NamespaceApp(namespace) &&
			slices.ContainsFunc(records, func(r api.App) bool { return api.AppNamespace(r.Name) == namespace }))
		return isKnown && (record == nil || record.Work == nil)
	}
	if record == nil {
		isAtRisk := func(v api.Volume) bool { return v.Protected || !v.Accepted }
		return o.Verb == api.VerbVolumeUnprotect && len(claims) > 0 && !slices.ContainsFunc(claims, isAtRisk)
	}
	if record.Work != nil || record.Failed != nil {
		return false
	}
	isInstalled := record.State != api.AppAvailable && record.State != api.AppRemoved
	switch o.Verb {
	case api.VerbAppStart:
		return record.State == api.AppRunning
	case api.VerbAppStop:
		return record.State == api.AppStopped
	case api.VerbAppRemove:
		return !isInstalled
	case api.VerbAppPurge:
		return record.State == api.AppAvailable
	case api.VerbAppInstall:
		return isInstalled && hasSettings(*record, *o.App)
	case api.VerbAppMove:
		return isInstalled && o.App.On != "" && o.App.InPlace == nil && hasSettings(*record, *o.App)
	case api.VerbVolumeProtect:
		isSound := record.State == api.AppRunning && record.CopyBoard != "" && len(record.Warnings) == 0
		return isSound && hasSettings(*record, *o.App) && areProtected(claims, *o.App)
	}
	return false
}

// hasSettings reports whether a record has each setting that spec gives. A place with a directory never counts as had.
func hasSettings(record api.App, spec api.AppSpec) bool {
	has := cmp.Or(record.Settings, &api.AppSpec{})
	sameText := func(want, have string) bool { return want == "" || strings.EqualFold(want, have) }
	sameChoice := func(want, have *bool) bool { return want == nil || (have != nil && *want == *have) }
	sameTime := func(want, have string) bool {
		wanted, errWanted := plaintext.Duration(want)
		had, errHad := plaintext.Duration(have)
		return want == "" || (errWanted == nil && errHad == nil && wanted == had)
	}
	return sameText(spec.On, record.Board) && sameText(spec.CopyOn, has.CopyOn) && sameTime(spec.Every, has.Every) &&
		sameText(spec.Host, has.Host) && (spec.Port == 0 || spec.Port == has.Port) && sameChoice(spec.Plain, has.Plain) &&
		sameChoice(spec.Cloudy, has.Cloudy) && sameChoice(spec.Domains, has.Domains) &&
		sameChoice(spec.AutoFailover, has.AutoFailover) && sameTime(spec.FailoverWait, has.FailoverWait) && sameTime(spec.MaxLoss, has.MaxLoss)
}

// areProtected reports whether each claim is protected or excluded, as spec wants it.
func areProtected(claims []api.Volume, spec api.AppSpec) bool {
	for _, claim := range claims {
		matches := func(pattern string) bool { return plan.Matches(pattern, claim.Claim) }
		wantsExcluded := slices.ContainsFunc(spec.Exclude, matches) || (claim.Excluded && !slices.ContainsFunc(spec.Include, matches))
		if claim.Excluded != wantsExcluded || claim.Protected == wantsExcluded || claim.LacksEarlierData {
			return false
		}
	}
	matchesNone := func(pattern string) bool { // It may be mistyped.
		return !slices.ContainsFunc(claims, func(v api.Volume) bool { return plan.Matches(pattern, v.Claim) })
	}
	return len(claims) > 0 && !slices.ContainsFunc(slices.Concat(spec.Exclude, spec.Include), matchesNone)
}

// isConfirmedByPlan asks the master about what its lists do not show: an application's answers, and what a
// protection would repair.
func isConfirmedByPlan(ctx context.Context, c *api.Client, o api.Order) bool {
	switch {
	case o.Verb == api.VerbAppInstall && len(o.App.Answers) > 0:
		update, err := planAppOrder(ctx, c, api.Order{Verb: api.VerbAppUpdate, To: o.To, App: &api.AppSpec{Answers: o.App.Answers}})
		return err == nil && len(update.Obstacles)+len(update.Steps) == 0
	case o.Verb == api.VerbVolumeProtect:
		again, err := planAppOrder(ctx, c, api.Order{Verb: o.Verb, To: o.To, App: &api.AppSpec{}})
		return err == nil && len(again.Obstacles)+len(again.Makes)+len(again.Moves)+len(again.Goes) == 0
	}
	return true
}
