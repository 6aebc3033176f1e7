package cli

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/avahi"
)

// How long to browse, so that every host has time to answer. avahi-daemon knows most services
// already. Without it a first round finds the types, and a second one the services of each type.
const (
	browseAvahi    = 5 * time.Second
	browseZeroconf = 16 * time.Second
)

func newServicesCommand(a *App) *cobra.Command {
	var browse bool
	var kind, node string
	var limit time.Duration
	var none string // what to print if nothing is left to list
	return QueryCommand[api.Services]{
		Use:   "services",
		Short: "List the services of the cluster, or of the whole LAN",
		Long: "List the services of all members: the agents' own, those of files in\n" +
			"/etc/relevo/services.d, of Kubernetes, and of Cloudy's ring. HEALTH is ok (its check\n" +
			"passes), unchecked, checking, failing (it is not announced meanwhile) or refused (it\n" +
			"cannot be announced; WHY gives the reason). What other domains publish is listed, too.\n" +
			"-o haproxy prints an HAProxy configuration for all HTTP services.\n\n" +
			"With --browse: list what other hosts announce on the LAN, also those without relevo.\n" +
			"This takes some seconds.",
		Flags: func(cmd *cobra.Command) {
			cmd.Flags().BoolVar(&browse, "browse", false, "list what other hosts announce on the LAN")
			cmd.Flags().StringVar(&kind, "type", "", "list only this `type`, such as http or _http._tcp")
			cmd.Flags().StringVar(&node, "node", "", "list only the services of this `host`")
			argumentFor(cmd, "node", "NODE")
			cmd.Flags().DurationVar(&limit, "for", -1, "how long to browse (default: 5s with avahi-daemon, 16s without)")
			cmd.Flags().Lookup("for").DefValue = "0s" // or the help would show -1ns
		},
		Ask: func(ctx context.Context, c *api.Client, _ []string) (v api.Services, err error) {
			if browse {
				v, err = browseServices(ctx, c, limit)
			} else {
				v, err = c.Services(ctx)
			}
			v.Services = slices.DeleteFunc(v.Services, func(s api.Service) bool {
				t := strings.TrimSuffix(strings.TrimSuffix(s.Type, "._tcp"), "._udp")
				return kind != "" && !strings.EqualFold(kind, s.Type) && !strings.EqualFold("_"+kind, t) ||
					node != "" && !strings.EqualFold(node, s.Node) && !strings.EqualFold(node, s.Host)
			})
			if err == nil && !browse && len(v.Services) == 0 {
				none = noServices(ctx, c, kind, node)
			}
			return v, err
		},
		HAProxy: haproxyConfig,
		Show: func(p *Printer, s api.Services, _ []string) {
			if browse {
				showBrowsed(p, s)
			} else {
				showServices(p, s, none)
			}
		},
	}.Command(a)
}

// noServices tells why the list is empty. A mistyped name must not look like a host without services.
func noServices(ctx context.Context, c *api.Client, kind, node string) string {
	if node != "" {
		m, err := c.Members(ctx)
		var names []string
		for _, m := range m.Members {
			names = append(names, m.Node)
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
// limit means the default for the agent's mDNS backend.
func browseServices(ctx context.Context, c *api.Client, limit time.Duration) (v api.Services, err error) {
	t := time.NewTicker(time.Second)
	defer t.Stop()
	for begin := time.Now(); ; {
		if v, err = c.Browse(ctx); err != nil {
			return v, err
		}
		enough := limit
		if limit < 0 {
			if enough = browseAvahi; v.Backend == "zeroconf" {
				enough = browseZeroconf
			}
		}
		if time.Since(begin) >= enough || v.Backend == "off" {
			return v, nil
		}
		select {
		case <-ctx.Done():
			return v, ctx.Err()
		case <-t.C:
		}
	}
}

func showBrowsed(p *Printer, s api.Services) {
	if s.Backend == "off" {
		p.Text("mDNS is turned off: see mdns.backend in the configuration.")
		return
	}
	if len(s.Services) == 0 {
		p.Text("No other host announces a service on this network.")
		return
	}
	var rows [][]Span
	for _, v := range s.Services {
		rows = append(rows, []Span{{Text: v.Name}, {Text: avahi.TypeName(v.Type)}, {Text: v.Type}, {Text: Dash(v.Host)}, {Text: Dash(firstAddress(v))}})
	}
	p.Table([]string{"NAME", "WHAT", "TYPE", "HOST", "ADDRESS"}, rows)
}

// showServices prints the services, or none if there are none.
func showServices(p *Printer, s api.Services, none string) {
	if len(s.Problems) > 0 {
		ShowProblems(p, s.Problems)
		p.Line()
	}
	if len(s.Services) == 0 {
		p.Text("%s", none)
		return
	}
	head := []string{"NAME", "WHAT", "TYPE", "NODE", "ADDRESS", "ORIGIN", "HEALTH", "SINCE", "WHY"}
	const nameColumn = 5
	shared := slices.ContainsFunc(s.Services, func(v api.Service) bool { return v.Origin == "domain" || v.Published })
	if shared {
		head = slices.Insert(head, nameColumn, "DNS NAME")
	}
	var rows [][]Span
	for _, v := range s.Services {
		row := []Span{{Text: v.Name}, {Text: avahi.TypeName(v.Type)}, {Text: v.Type}, {Text: Dash(v.Node)}, {Text: Dash(firstAddress(v))}, {Text: Dash(v.Origin)},
			healthOf(v), {Text: Dash(p.Since(v.Since))}, {Text: v.Why}}
		if shared {
			row = slices.Insert(row, nameColumn, Span{Text: Dash(v.DNSName)})
		}
		rows = append(rows, row)
	}
	p.Table(head, rows)
}

// firstAddress returns the first address of a service with its port, and "…" if there are more.
func firstAddress(v api.Service) string {
	if len(v.Addresses) == 0 {
		return ""
	}
	if v.Port == 0 {
		return v.Addresses[0]
	}
	at := net.JoinHostPort(v.Addresses[0], strconv.Itoa(v.Port))
	return at + strings.Repeat(" …", min(1, len(v.Addresses)-1))
}

func healthOf(v api.Service) Span {
	switch v.Health {
	case "failing", "refused":
		return Span{Red, v.Health}
	case "checking":
		return Span{Yellow, v.Health}
	}
	return Span{Text: Dash(v.Health)}
}
