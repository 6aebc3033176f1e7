// Package command lets relevo act as Cloudy's avahi-ps.
package command

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/cloudy"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// AvahiPS is the name under which this program acts as Cloudy's avahi-ps. The package relevo-cloudy
// installs a link of that name.
const AvahiPS = "avahi-ps"

// RunAvahiPS executes a command line of avahi-ps.
func RunAvahiPS(ctx context.Context, args []string, a *cli.App) int {
	return runAvahiPS(ctx, args, a, "")
}

// runAvahiPS takes as root the directory that holds etc; "" = /.
func runAvahiPS(ctx context.Context, args []string, a *cli.App, root string) int {
	host, err := os.Hostname()
	if err != nil {
		fmt.Fprintf(a.Stderr, "avahi-ps: read the host name: %v\n", err)
		return cli.ExitError
	}
	host, _, _ = strings.Cut(host, ".")
	store := cloudy.FileStore{Dir: filepath.Join("/", root, cloudy.DefaultServicesDir)}
	socket := filepath.Join("/", root, cmp.Or(a.Env("RELEVO_SOCKET"), config.DefaultSocket))
	s := cloudy.Standin{
		Settings: cloudy.ReadSettings(root, a.Env),
		Node:     host,
		Store:    store,
		Lister:   agentLister{socket, store},
		Stdout:   a.Stdout,
		Stderr:   a.Stderr,
	}
	code := s.Run(ctx, args)
	// Problems come last, because Cloudy's web page takes the first line for the answer.
	for _, p := range s.Settings.Problems {
		fmt.Fprintf(a.Stderr, "avahi-ps: %s\n", p)
	}
	return code
}

// agentLister lists the services that the agent knows or, if it does not answer, those of files.
type agentLister struct {
	socket string
	files  cloudy.Lister
}

// listLimit limits the wait for the agent. It is short because a web page waits for the answer.
const listLimit = 3 * time.Second

// Entries implements cloudy.Lister.
func (l agentLister) Entries(ctx context.Context) ([]cloudy.Entry, error) {
	actx, cancel := context.WithTimeout(ctx, listLimit)
	defer cancel()
	c := api.NewClient(l.socket)
	defer c.Close()
	s, err := c.Services(actx)
	if err != nil {
		return l.files.Entries(ctx) // the agent is not running, or refuses this user
	}
	var out []cloudy.Entry
	for _, v := range s.Services {
		if v.Health == "failing" || v.Health == "refused" || v.Health == "checking" {
			continue
		}
		e := cloudy.Entry{Name: v.Name, Type: v.Type, Description: v.Description, Node: v.Node, Host: v.Host, MicroCloud: v.MicroCloud, Port: v.Port, TXT: v.TXT, Origin: v.Origin, Since: v.Since,
			Local: v.Origin != cloudy.OriginCloudy && !v.Public}
		if e.Origin != cloudy.OriginCloudy {
			e.Host = "" // avahi-ps shows NODE.CLOUD.local then, as for services of the ring
		}
		for _, a := range v.Addresses {
			if ip, err := netip.ParseAddr(a); err == nil {
				e.Addrs = append(e.Addrs, ip)
			}
		}
		out = append(out, e)
	}
	return out, nil
}
