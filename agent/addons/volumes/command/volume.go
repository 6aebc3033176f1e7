package command

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

var volumeOrders = []appOrder{
	{api.VerbVolumeProtect, "Copy the local volumes of a namespace to a second host",
		"Copy the local volumes of a namespace to a second host, every minute. Its pods start there after\n" +
			"`relevo lost` or the fence device; with --auto-failover by themselves. At a terminal the command asks\n" +
			"which you want. The PersistentVolumes are replaced, and no manifest in the namespace changes.\n" +
			"Claims on several hosts are first moved to one, which restarts their pods; other pods keep running.\n" +
			"New claims on that host are added automatically. Pods that cannot leave their host get hourly copies."},
	{api.VerbVolumeUnprotect, "Stop protecting a namespace, or accept that it is unprotected",
		"Give the claims of a namespace ordinary PersistentVolumes again, on the host that has their data.\n" +
			"Pods keep running. `relevo status` no longer warns of the namespace, also if it was never protected."},
	{api.VerbAppMove, "Move a namespace's volumes and pods to another host",
		"Move the volumes of a protected namespace to another host. The data is copied while the pods run,\nand the rest after they have stopped, so nothing is lost."},
	{api.VerbAppCopy, "Copy the volumes of a namespace now", "Copy the volumes of a protected namespace to its second host now. --copy-on, --every and\n--in-place also apply to later copies."},
	{api.VerbAppRestore, "Restore the volumes of a namespace from a copy or a backup",
		"Restart the pods of a protected namespace on its newest copy, on the host that has that.\n" +
			"Later writes are missing, and the present data is set aside. --copy takes an older copy,\n" +
			"--from a backup. `--copy earlier` gives recreated claims their former data."},
	{api.VerbAppStop, "Cancel a move, copy or restore", "Cancel the move, copy or restore of a namespace. A move is rolled back, also while its pods wait to\nstart on the new host."},
}

// NewVolumeCommand returns `relevo volume`.
func NewVolumeCommand(a *cli.App) *cobra.Command {
	cmd := cli.QueryCommand[api.Volumes]{
		Use: "volume [NAMESPACE[/SERVICE]]", Short: "List local volumes; protect, move and restore them", Args: cobra.MaximumNArgs(1),
		Long: "List the PersistentVolumeClaims whose data is on one host, such as those of k3s's local-path:\n" +
			"their host, their size, whether they are protected, and the age of the copy. Exit code 3 means\nthat the pods of a protected namespace do not run.",
		Ask: askVolumes, Show: showVolumes,
		Degraded: func(v api.Volumes) bool { return isAnyDown(api.Apps{Apps: v.Namespaces}) },
	}.Command(a)
	for _, o := range volumeOrders {
		var keepServices bool
		sub := o.command(a, func(ctx context.Context, c *api.Client, order api.Order) ([]api.Order, error) {
			list, err := c.Volumes(ctx)
			if err != nil {
				return ordersWithoutList(ctx, c, order, keepServices, err)
			}
			return volumeOrdersFor(list, order, keepServices)
		})
		sub.Use = o.verb.Noun() + " NAMESPACE[/SERVICE]"
		sub.Long += "\nSERVICE limits this to that service's claims. Its name alone works if it is unique."
		switch o.verb {
		case api.VerbAppStop:
			sub.Use = "cancel NAMESPACE[/SERVICE]"
		case api.VerbVolumeUnprotect:
			sub.Flags().BoolVar(&keepServices, "keep-services", false, "leave the services that are protected one by one as they are")
		}
		cmd.AddCommand(sub)
	}
	cmd.AddCommand(newAdoptCommand(a))
	return cmd
}

// ordersWithoutList makes do with the records, since a list that takes too long must not prevent a restore. Where they
// cannot tell what a name stands for, it returns the error of the list.
func ordersWithoutList(ctx context.Context, c *api.Client, order api.Order, keepServices bool, listErr error) ([]api.Order, error) {
	failure := fmt.Errorf("nothing was begun, since the volumes could not be listed: %w", listErr)
	all, err := c.Apps(ctx)
	changesClaims := order.Verb == api.VerbVolumeProtect || order.Verb == api.VerbVolumeUnprotect
	if err != nil || all.Unknown != "" || changesClaims {
		return nil, failure
	}
	list := api.Volumes{Namespaces: all.Namespaces, Omitted: len(all.Unprotected)}
	orders, err := volumeOrdersFor(list, order, keepServices)
	if slices.ContainsFunc(orders, func(o api.Order) bool { return recordNamed(list.Namespaces, o.To) == nil }) {
		return nil, failure
	}
	return orders, err
}

func askVolumes(ctx context.Context, c *api.Client, args []string) (api.Volumes, error) {
	v, err := c.Volumes(ctx)
	if err != nil || len(args) == 0 || args[0] == "list" {
		return v, err
	}
	chosen, err := selectVolumes(v, args[0])
	if err != nil {
		return v, err
	}
	selected := func(namespace, service string) bool {
		return namespace == chosen.namespace && (len(chosen.services) == 0 || slices.Contains(chosen.services, service))
	}
	v.Volumes = slices.DeleteFunc(v.Volumes, func(x api.Volume) bool { return !selected(x.Namespace, x.Service) })
	v.Namespaces = slices.DeleteFunc(v.Namespaces, func(x api.App) bool {
		hasClaim := slices.ContainsFunc(v.Volumes, func(row api.Volume) bool { return row.App == x.Name })
		return !hasClaim && !selected(api.AppNamespace(x.Name), x.Name)
	})
	if len(v.Volumes)+len(v.Namespaces)+v.Omitted == 0 && v.AsOf.IsZero() {
		return v, fmt.Errorf("%.70q is neither a namespace with local volumes nor a command: see `relevo volume` and `relevo volume --help`", args[0])
	}
	return v, nil
}

func showVolumes(p *cli.Printer, v api.Volumes, _ []string) {
	p.WarnOfAge(v.AsOf)
	var rows [][]cli.Span
	advise := false
	for _, x := range v.Volumes {
		state := cli.Span{Colour: cli.Yellow, Text: "no"}
		copied := cli.Span{Text: "-"}
		i := slices.IndexFunc(v.Namespaces, func(n api.App) bool { return n.Name == recordFor(v, x) })
		switch {
		case x.Protected && i >= 0:
			state = cli.Span{Colour: cli.Green, Text: "yes"}
			copied = copyOf(p, v.Namespaces[i])
		case x.Excluded:
			state = cli.Span{Text: "no, excluded"}
		case x.Accepted:
			state = cli.Span{Text: "no, accepted"}
		case i >= 0 && v.Namespaces[i].CopyBoard == "":
			copied = copyOf(p, v.Namespaces[i])
		case i >= 0:
			copied = cli.Span{Colour: cli.Yellow, Text: "none yet"}
		default:
			advise = true
		}
		if x.LacksEarlierData {
			state = cli.Span{Colour: cli.Yellow, Text: state.Text + ", without earlier data"}
		}
		rows = append(rows, []cli.Span{{Colour: cli.Bold, Text: api.AppPath(recordFor(v, x))}, {Text: x.Claim}, {Text: cli.Dash(x.Host)}, {Text: volumeSize(x)}, state, copied})
	}
	if len(rows)+len(v.Namespaces)+v.Omitted == 0 {
		p.Text("No claim is bound to a local volume. `relevo app` lists the data of applications.")
	} else if len(rows) > 0 {
		p.Table([]string{"NAMESPACE", "CLAIM", "HOST", "SIZE", "PROTECTED", "COPY"}, rows)
	}
	if v.Omitted > 0 {
		p.Text("%d volumes of the cluster could not be listed: the master is slow.", v.Omitted)
	}
	for _, x := range v.Namespaces {
		hasServices := slices.ContainsFunc(v.Namespaces, func(other api.App) bool {
			return other.Name != x.Name && api.NamespaceApp(api.AppNamespace(other.Name)) == x.Name
		})
		showNamespaceNotes(p, x, hasServices)
	}
	if advise {
		p.Line()
		p.Text("`sudo relevo workloads protect --all` copies the volumes of each service to a second host.")
	}
}

func volumeSize(v api.Volume) string {
	switch {
	case v.Bytes == nil:
		return "-"
	case v.AtLeast:
		return "over " + cli.Size(float64(*v.Bytes))
	}
	return cli.Size(float64(*v.Bytes))
}

func showNamespaceNotes(p *cli.Printer, x api.App, hasServices bool) {
	if x.State == api.AppRemoved {
		note := "it has no claim any more; its copies are kept until " + api.AppCommand("unprotect", x.Name, "--purge")
		if hasServices {
			note = "its services are protected one by one; their earlier copies are kept until " + api.AppCommand("unprotect", x.Name, "--keep-services --purge")
		}
		x.Warnings = append(x.Warnings, note)
	}
	x.Name = api.AppPath(x.Name)
	showAppNotes(p, x)
}

func showNamespaceEnd(p *cli.Printer, namespace string, x *api.App) {
	if x == nil {
		p.Text("The volumes of %s are not protected.", namespace)
		return
	}
	if x.State != api.AppRemoved {
		p.Line(cli.Span{Text: "The volumes of " + namespace + " are on " + x.Board + ". Copy: "}, copyOf(p, *x))
	}
	const hasServices = false // Only the list knows.
	showNamespaceNotes(p, *x, hasServices)
}
