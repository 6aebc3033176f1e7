package config

import (
	"time"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/lease"
)

// binding ties a key to its place in a [Config], for reading and for writing.
type binding struct {
	now any                                         // the present value, for [writer.fields]
	set func(d *decoder, n *yaml.Node, path string) // checks the value n and stores it, or records a mistake
}

// field is one key of a section. It has either a binding, or keys of its own.
type field struct {
	key string
	binding
	sub      func() []field // called for each file that has the section
	off      func()         // called if an optional section is written as false
	required bool
	omitted  bool // from [Config.YAML]
}

func value(key string, b binding) field            { return field{key: key, binding: b} }
func required(key string, b binding) field         { return field{key: key, binding: b, required: true} }
func section(key string, sub func() []field) field { return field{key: key, sub: sub} }
func requiredSection(key string, sub func() []field) field {
	return field{key: key, sub: sub, required: true}
}

// optionalSection is one that a configuration has, declines with false, or lacks.
func optionalSection(key string, has, declines bool, off func(), sub func() []field) field {
	f := field{key: key, sub: sub, off: off, omitted: !has && !declines}
	if !has {
		f.now = false
	}
	return f
}

// schema lists all keys of relevo.yaml in their order, bound to c. Writing them changes nothing in c.
func schema(c *Config) []field {
	return []field{
		required("cluster", name(&c.Cluster)),
		value("node", orEmpty(&c.Node, name(&c.Node))),
		value("data_dir", absPath(&c.DataDir)),
		value("interface", orEmpty(&c.Interface, interfaceName(&c.Interface))),
		value("advertise", addr(&c.Advertise)),
		value("lease_ttl", duration(&c.LeaseTTL, 3*time.Second, time.Minute)),
		value("max_lag", duration(&c.MaxLag, time.Second, time.Hour)),
		value("max_failovers", integerOr("unlimited", lease.Unlimited, &c.MaxFailovers, 0, 100)),
		value("accept_lost_writes", boolean(&c.AcceptLostWrites)),
		value("tiebreaker", orEmpty(&c.Tiebreaker, tiebreaker(&c.Tiebreaker))),
		value("accept_manual_failover", boolean(&c.AcceptManualFailover)),
		value("voter", boolean(&c.Voter)),
		section("gossip", func() []field {
			return []field{
				value("port", integer(&c.Gossip.Port, 1, 65535)),
				value("key_file", absPath(&c.Gossip.KeyFile)),
			}
		}),
		section("peer", func() []field {
			return []field{
				value("port", integer(&c.Peer.Port, 1, 65535)),
				value("pki_dir", absPath(&c.Peer.PKIDir)),
			}
		}),
		value("join", list(&c.Join, 64, hostPort)),
		section("mdns", func() []field {
			return []field{value("backend", oneOf(&c.MDNS.Backend, BackendAuto, BackendAvahi, BackendZeroconf, BackendOff))}
		}),
		section("http", func() []field {
			return []field{value("listen", orEmpty(&c.HTTP.Listen, listen(&c.HTTP.Listen)))}
		}),
		section("fence", func() []field {
			return []field{
				value("command", command(&c.Fence.Command)),
				value("timeout", duration(&c.Fence.Timeout, time.Second, time.Minute)),
			}
		}),
		section("health", func() []field { return health(&c.Health) }),
		section("kubernetes", func() []field { return kubernetes(&c.Kubernetes) }),
		section("services", func() []field { return services(&c.Services) }),
		section("cloudy", func() []field { return cloudy(&c.Cloudy) }),
		section("domains", func() []field { return domains(&c.Domains) }),
		section("backup", func() []field { return backup(&c.Backup) }),
		section("updates", func() []field { return updates(&c.Updates) }),
		section("dns", func() []field { return dns(&c.DNS) }),
		value("socket", socketPath(&c.Socket)),
		section("access", func() []field {
			return []field{value("others", oneOf(&c.Access.Others, OthersNone, OthersStatus))}
		}),
		section("log", func() []field {
			return []field{value("level", level(&c.Log.Level))}
		}),
		optionalSection("candidate", c.Candidate != nil, c.noCandidate, c.declineCandidate, func() []field {
			if c.Candidate == nil {
				c.Candidate = candidateDefaults()
			}
			return candidate(c.Candidate)
		}),
	}
}

func candidate(c *Candidate) []field {
	cp := &c.ControlPlane
	return []field{
		value("priority", integer(&c.Priority, -100, 100)),
		value("never", boolean(&c.Never)),
		value("pod_failover", boolean(&c.PodFailover)),
		requiredSection("control_plane", func() []field {
			return []field{
				value("kind", oneOf(&cp.Kind, KindUnits, KindK3s, KindKubeadm)),
				value("data_dir", orEmpty(&cp.DataDir, absPath(&cp.DataDir))),
				value("units", list(&cp.Units, 32, unit)), // whether it is required depends on the kind, see kinds.go
				value("standby_units", list(&cp.StandbyUnits, 32, unit)),
				datastore(&cp.Datastore),
				value("identity", list(&cp.Identity, 256, validPath)),
				section("api", func() []field { return controlPlaneAPI(&cp.API) }),
			}
		}),
		section("replica", func() []field {
			return []field{
				value("synchronous", boolean(&c.Replica.Synchronous)),
				value("sync_interval", duration(&c.Replica.SyncInterval, time.Second, 10*time.Minute)),
				value("verify_interval", orOff(&c.Replica.VerifyInterval, duration(&c.Replica.VerifyInterval, time.Minute, 90*24*time.Hour))),
			}
		}),
		section("rehearsal", func() []field {
			return []field{
				value("every", orOff(&c.Rehearsal.Every, duration(&c.Rehearsal.Every, time.Hour, 90*24*time.Hour))),
				value("at", timeOfDay(&c.Rehearsal.At)),
				value("memory", mebibytes(&c.Rehearsal.Memory, 64, 64<<10)),
			}
		}),
		value("hot_standby", oneOf(&c.HotStandby, HotAuto, HotOn, HotOff)),
		optionalSection("vip", c.VIP != nil, c.noVIP, c.declineVIP, func() []field {
			if c.VIP == nil {
				c.VIP = &VIP{}
			}
			return []field{
				required("address", vipAddress(&c.VIP.Address)),
				value("interface", orEmpty(&c.VIP.Interface, interfaceName(&c.VIP.Interface))),
				required("port", integer(&c.VIP.Port, 1, 65535)),
			}
		}),
	}
}

func datastore(s *Datastore) field {
	forEtcd := func(key string, p *string, bind func(*string) binding) field {
		return field{key: key, binding: orEmpty(p, bind(p)), omitted: s.Kind != DatastoreEtcd}
	}
	return section("datastore", func() []field {
		return []field{
			value("kind", oneOf(&s.Kind, DatastoreKine, DatastoreEtcd)),
			value("path", absPath(&s.Path)),
			forEtcd("url", &s.URL, apiURL),
			forEtcd("ca_file", &s.CAFile, absPath),
			forEtcd("client_cert_file", &s.ClientCertFile, absPath),
			forEtcd("client_key_file", &s.ClientKeyFile, absPath),
		}
	})
}

// apiAccess returns the keys of a section that tell how to reach an API server.
func apiAccess(url binding, ca, token, cert, key *string) []field {
	return []field{
		value("url", url),
		value("ca_file", orEmpty(ca, absPath(ca))),
		value("token_file", orEmpty(token, absPath(token))),
		value("client_cert_file", orEmpty(cert, absPath(cert))),
		value("client_key_file", orEmpty(key, absPath(key))),
	}
}

func controlPlaneAPI(a *API) []field {
	return append(apiAccess(apiURL(&a.URL), &a.CAFile, &a.TokenFile, &a.ClientCertFile, &a.ClientKeyFile),
		value("start_timeout", duration(&a.StartTimeout, 5*time.Second, 30*time.Minute)),
		value("grace", duration(&a.Grace, time.Second, time.Hour)))
}
