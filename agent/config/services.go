package config

import (
	"net"
	"net/netip"
	"strconv"
)

// Services configures the files that describe services of this host.
type Services struct {
	Dir string // folder of *.yaml and *.service files, absolute; "" = none
}

// Cloudy configures this host's part in Cloudy's ring; see docs/cloudy.md.
type Cloudy struct {
	Bridge     bool       // take part
	Join       []string   // members through which to enter the ring, as host:port
	Port       int        // tcp and udp, of this host
	Interface  string     // the one with the address to advertise; "" = Config.Interface
	Advertise  netip.Addr // address of this host for the ring; zero = that of Interface
	MicroCloud string     // for our services; "" = the cluster's name
	Publish    Publish
}

// Publish selects which services the community, or another domain, sees.
type Publish string

// PublishMarked selects services whose file or annotation asks for it, PublishAll all except
// the agents' own.
const (
	PublishMarked Publish = "marked"
	PublishAll    Publish = "all"
	PublishNone   Publish = "none"
)

// cloudyPort is the default port of Cloudy's own nodes.
const cloudyPort = 5000

func (c *Config) serviceDefaults() {
	c.Services = Services{Dir: "/etc/relevo/services.d"}
	c.Cloudy = Cloudy{Port: cloudyPort, Publish: PublishMarked}
	c.Domains, c.DNS = Domains{Publish: PublishMarked}, DNS{Allow: []string{}}
}

func services(s *Services) []field {
	return []field{value("dir", orEmpty(&s.Dir, absPath(&s.Dir)))}
}

func cloudy(c *Cloudy) []field {
	return []field{
		value("bridge", boolean(&c.Bridge)),
		value("join", list(&c.Join, 64, hostPort)),
		value("port", integer(&c.Port, 1, 65535)),
		value("interface", orEmpty(&c.Interface, interfaceName(&c.Interface))),
		value("advertise", addr(&c.Advertise)),
		value("micro_cloud", orEmpty(&c.MicroCloud, name(&c.MicroCloud))),
		value("publish", oneOf(&c.Publish, PublishMarked, PublishAll, PublishNone)),
	}
}

// cloudy adds missing ports, and checks that this host's port is free.
func (d *decoder) cloudy(c *Config) {
	for i, s := range c.Cloudy.Join {
		if h, port, _ := net.SplitHostPort(s); port == "" {
			c.Cloudy.Join[i] = net.JoinHostPort(h, strconv.Itoa(cloudyPort))
		}
	}
	p := c.Cloudy.Port
	if c.Cloudy.Bridge && (p == c.Gossip.Port || p == c.Peer.Port) {
		d.Fail(d.nodes["cloudy.port"], "cloudy.port", "port %d is taken by gossip.port or peer.port: choose another one", p)
	}
	if ap, err := netip.ParseAddrPort(c.HTTP.Listen); err == nil && c.Cloudy.Bridge && int(ap.Port()) == p {
		d.Fail(d.nodes["cloudy.port"], "cloudy.port", "port %d is taken by http.listen: choose another one", p)
	}
}
