package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi"
)

// How long to browse, so that every host has time to answer. avahi-daemon knows most services
// already. Without it a first round finds the types, and a second one the services of each type.
const (
	avahiBrowseTime    = 5 * time.Second
	zeroconfBrowseTime = 16 * time.Second
	browseInterval     = 250 * time.Millisecond
)

func newServicesCommand(a *App) *cobra.Command {
	var browse bool
	var kind, node string
	var limit time.Duration
	var emptyMessage string     // what to print if nothing is left to list
	var printed map[string]bool // the services that --browse has shown
	var isLive func() bool      // whether it shows them as they are found
	cmd := QueryCommand[api.Services]{
		Use:   "services",
		Short: "List the services of the cluster, or of the whole LAN",
		Long: "List the services of all members: the agents' own, those of files in\n" +
			"/etc/relevo/services.d, of Kubernetes, and of Cloudy's ring. HEALTH is ok (its check\n" +
			"passes), unchecked, checking, failing (it is not announced meanwhile) or refused (it\n" +
			"cannot be announced; WHY gives the reason). URL has the names in .local that lead to it.\n" +
			"What other domains publish is listed, too.\n" +
			"-o haproxy prints an HAProxy configuration for all HTTP services.",
		Ask: func(ctx context.Context, c *api.Client, _ []string) (services api.Services, err error) {
			if browse {
				printed = map[string]bool{}
				services, err = browseServices(ctx, c, limit, func(found []api.Service) {
					if isLive() {
						p := a.NewPrinter()
						showFound(p, slices.DeleteFunc(slices.Clone(found), func(s api.Service) bool { return !matchesService(s, kind, node) }), printed)
						fmt.Fprint(a.Stdout, p.String())
					}
				})
			} else {
				services, err = c.Services(ctx)
			}
			services.Services = slices.DeleteFunc(services.Services, func(s api.Service) bool { return !matchesService(s, kind, node) })
			if err == nil && !browse && len(services.Services) == 0 {
				emptyMessage = explainNoServices(ctx, c, kind, node)
			}
			return services, err
		},
		HAProxy: haproxyConfig,
		Show: func(p *Printer, s api.Services, _ []string) {
			if browse {
				showBrowsed(p, s, printed)
			} else {
				showServices(p, s, emptyMessage)
			}
		},
	}.Command(a)
	cmd.Flags().BoolVar(&browse, "browse", false, "list what devices outside the cluster announce on the LAN, as it is found")
	cmd.Flags().StringVar(&kind, "type", "", "list only this `type`, such as http or _http._tcp")
	cmd.Flags().StringVar(&node, "node", "", "list only the services of this `host`")
	addArgumentForFlag(cmd, "node", "NODE")
	cmd.Flags().DurationVar(&limit, "for", -1, "how long to browse (default: 5s with avahi-daemon, 16s without)")
	cmd.Flags().Lookup("for").DefValue = "0s" // or the help would show -1ns
	isLive = func() bool {
		return cmd.Flag("output").Value.String() == string(FormatTable) && cmd.Flag("watch").Value.String() == "false"
	}
	return cmd
}

// matchesService reports whether a service passes the filters --type and --node. An empty filter passes every service,
// and the type may be short, as "http" for "_http._tcp".
func matchesService(s api.Service, kind, node string) bool {
	shortType := strings.TrimSuffix(strings.TrimSuffix(s.Type, "._tcp"), "._udp")
	typeMatches := kind == "" || strings.EqualFold(kind, s.Type) || strings.EqualFold("_"+kind, shortType)
	nodeMatches := node == "" || strings.EqualFold(node, s.Node) || strings.EqualFold(node, s.Host)
	return typeMatches && nodeMatches
}

// explainNoServices returns the message for an empty list of services, given the filters --type and --node. A mistyped
// name must not look like a host without services.
func explainNoServices(ctx context.Context, c *api.Client, kind, node string) string {
	if node != "" {
		m, err := c.Members(ctx)
		var names []string
		for _, member := range m.Members {
			names = append(names, member.Node)
		}
		if err == nil && !slices.Contains(names, strings.ToLower(node)) {
			return fmt.Sprintf("No host is called %q: choose one of %s.", node, strings.Join(names, ", "))
		}
	}
	switch {
	case kind != "" && node != "":
		return node + " has no services of the type " + kind + "."
	case node != "":
		return node + " has no services."
	case kind != "":
		return "The cluster has no services of the type " + kind + "."
	}
	return "The cluster has no services."
}

// browseServices asks the agent until every host on the LAN has had time to answer it. A negative
// limit means the default for the agent's mDNS backend. onAnswer gets all that is known so far.
func browseServices(ctx context.Context, c *api.Client, limit time.Duration, onAnswer func([]api.Service)) (services api.Services, err error) {
	for begin := time.Now(); ; {
		if services, err = c.Browse(ctx); err != nil {
			return services, err
		}
		onAnswer(services.Services)
		enough := limit
		if limit < 0 {
			enough = avahiBrowseTime
			if services.Backend == "zeroconf" {
				enough = zeroconfBrowseTime
			}
		}
		if time.Since(begin) >= enough || services.Backend == "off" {
			return services, nil
		}
		if !wait.For(ctx, browseInterval) {
			return services, ctx.Err()
		}
	}
}

// showBrowsed writes the services that other hosts announce on the LAN, except those in printed.
func showBrowsed(p *Printer, s api.Services, printed map[string]bool) {
	switch {
	case s.Backend == "off":
		p.Text("mDNS is turned off: see mdns.backend in the configuration.")
	case len(s.Services)+len(printed) == 0:
		p.Text("No device outside this cluster announces a service on this network. `relevo services` lists those of the cluster.")
	default:
		showFound(p, s.Services, maps.Clone(printed))
	}
}

// showFound writes a row for each service that is not in printed, and adds it there. The columns have fixed widths,
// since later rows are not known yet.
func showFound(p *Printer, services []api.Service, printed map[string]bool) {
	widths := []int{24, 14, 18, 16, 0}
	for _, v := range services {
		id := fmt.Sprintf("%q %q %q", v.Name, v.Type, firstAddress(v))
		if printed[id] {
			continue
		}
		if len(printed) == 0 {
			p.writeRow([]Span{{Faint, "NAME"}, {Faint, "WHAT"}, {Faint, "TYPE"}, {Faint, "HOST"}, {Faint, "ADDRESS"}}, widths)
		}
		printed[id] = true
		p.writeRow([]Span{{Text: v.Name}, {Text: avahi.TypeName(v.Type)}, {Text: v.Type}, {Text: Dash(v.Host)}, {Text: Dash(firstAddress(v))}}, widths)
	}
}

// showServices writes the services' problems and a table of the services, or emptyMessage if there are no services.
func showServices(p *Printer, s api.Services, emptyMessage string) {
	if len(s.Problems) > 0 {
		ShowProblems(p, s.Problems)
		p.Line()
	}
	if len(s.Services) == 0 {
		p.Text("%s", emptyMessage)
		return
	}
	head := []string{"NAME", "WHAT", "TYPE", "NODE", "ADDRESS", "ORIGIN", "HEALTH", "SINCE", "WHY"}
	const nameColumn = 5
	showDNSNames := slices.ContainsFunc(s.Services, func(v api.Service) bool { return v.Origin == "domain" || v.Published })
	if showDNSNames {
		head = slices.Insert(head, nameColumn, "DNS NAME")
	}
	showURLs := slices.ContainsFunc(s.Services, func(v api.Service) bool { return len(v.URLs) > 0 })
	if showURLs {
		head = slices.Insert(head, nameColumn, "URL")
	}
	var rows [][]Span
	for _, v := range s.Services {
		row := []Span{{Text: v.Name}, {Text: avahi.TypeName(v.Type)}, {Text: v.Type}, {Text: Dash(v.Node)},
			{Text: Dash(firstAddress(v))}, {Text: Dash(v.Origin)}, serviceHealthCell(v), {Text: Dash(p.Since(v.Since))}, {Text: v.Why}}
		if showDNSNames {
			row = slices.Insert(row, nameColumn, Span{Text: Dash(v.DNSName)})
		}
		if showURLs {
			row = slices.Insert(row, nameColumn, Span{Text: Dash(cmp.Or(v.URLs...))})
		}
		rows = append(rows, row)
		for _, further := range v.URLs[min(1, len(v.URLs)):] {
			rows = append(rows, append(make([]Span, nameColumn), Span{Text: further}))
		}
	}
	p.Table(head, rows)
}

// firstAddress returns the first address of a service with its port, and "…" if there are more.
func firstAddress(service api.Service) string {
	if len(service.Addresses) == 0 {
		return ""
	}
	if service.Port == 0 {
		return service.Addresses[0]
	}
	at := net.JoinHostPort(service.Addresses[0], strconv.Itoa(service.Port))
	if len(service.Addresses) > 1 {
		return at + " …"
	}
	return at
}

func serviceHealthCell(service api.Service) Span {
	switch service.Health {
	case "failing", "refused":
		return Span{Red, service.Health}
	case "checking":
		return Span{Yellow, service.Health}
	}
	return Span{Text: Dash(service.Health)}
}
