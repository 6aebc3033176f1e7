package volumes

import (
	"context"
	"slices"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// planFirstInterval gives a new record a copy every minute, unless the order names an interval. Pods that cannot leave
// their host have no use for a second host that stands by, and keep the longer default.
func (d *draft) planFirstInterval(ctx context.Context) error {
	if !d.IsNew() || d.Request.App.Every != "" {
		return nil
	}
	nodes, err := d.Kube.NodeList(ctx)
	pods := d.consumers.Mounting(d.Record.ClaimNames()...)
	fitsElsewhere := func(node kube.Node) bool { return node.Name != d.Record.Primary.Node && pods.WhyUnfit(node) == "" }
	if len(pods.Templates().HostPaths()) == 0 && slices.ContainsFunc(nodes, fitsElsewhere) {
		d.Record.SetInterval(plan.FailoverInterval)
	}
	return err
}

// No order ends a setting without a word. These are the words for the orders that create, unite or end a record.

// describeSettings returns the settings of a record for a message, or "" if it has the defaults.
func describeSettings(record *plan.Record) string {
	if record.NeedsHostFence() {
		return record.Flags() + ", and `workloads protect --fence`"
	}
	return record.Flags()
}

// warnOfEndingSettings names the settings that an unprotect ends.
func (d *draft) warnOfEndingSettings() {
	if settings := describeSettings(d.Record); settings != "" {
		d.Warn("its settings end, and a later protection or the service that takes its claims over does not have them: " + settings)
	}
	if d.Record.NeedsHostFence() {
		d.Warn("its host keeps its fence until you type " + api.ProtectCommand("NAME --fence=false"))
	}
}

// warnOfEarlierSettings names the settings that a record had before it was unprotected.
func (d *draft) warnOfEarlierSettings(earlier *plan.Record) {
	if settings := describeSettings(earlier); settings != "" {
		d.Warn("it gets only the settings that this command gives it; before it was unprotected it had " + settings)
	}
}

// warnOfOtherSettings tells that claims which join an existing service give up the settings of their namespace.
func (d *draft) warnOfOtherSettings(whole *plan.Record) {
	theirs := *whole
	theirs.Excluded = d.Record.Excluded // The split carries over those that matter.
	if settings := describeSettings(&theirs); settings != "" && settings != describeSettings(d.Record) {
		d.Warn("the claims that it takes over get its settings, in place of those of " + api.AppSubject(whole.Name) + ": " + settings)
	}
}
