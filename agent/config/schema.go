package config

import (
	"cmp"
	"time"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/lease"
)

// setter checks the value n of the key at path and stores it, or records a mistake.
type setter func(d *decoder, n *yaml.Node, path string)

// field is one key of a section. It has either a value with its setter, or keys of its own.
type field struct {
	key      string
	set      setter
	sub      func() []field // called for each file that has the section
	off      func()         // called if an optional section is written as false
	required bool
}

func value(key string, set setter) field           { return field{key: key, set: set} }
func required(key string, set setter) field        { return field{key: key, set: set, required: true} }
func section(key string, sub func() []field) field { return field{key: key, sub: sub} }
func requiredSection(key string, sub func() []field) field {
	return field{key: key, sub: sub, required: true}
}

func optionalSection(key string, off func(), sub func() []field) field {
	return field{key: key, sub: sub, off: off}
}

// schema lists all keys of relevo.yaml in their order, and stores their values into c.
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
		optionalSection("candidate", c.declineCandidate, func() []field {
			c.Candidate = cmp.Or(c.Candidate, candidateDefaults())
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
				section("datastore", func() []field {
					return []field{
						value("kind", oneOf(&cp.Datastore.Kind, DatastoreKine, DatastoreEtcd)),
						value("path", absPath(&cp.Datastore.Path)),
						value("url", orEmpty(&cp.Datastore.URL, apiURL(&cp.Datastore.URL))), // the rest is for etcd
						value("ca_file", orEmpty(&cp.Datastore.CAFile, absPath(&cp.Datastore.CAFile))),
						value("client_cert_file", orEmpty(&cp.Datastore.ClientCertFile, absPath(&cp.Datastore.ClientCertFile))),
						value("client_key_file", orEmpty(&cp.Datastore.ClientKeyFile, absPath(&cp.Datastore.ClientKeyFile))),
					}
				}),
				value("identity", list(&cp.Identity, 256, identityPath)),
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
		optionalSection("vip", c.declineVIP, func() []field {
			c.VIP = cmp.Or(c.VIP, &VIP{})
			return []field{
				required("address", vipAddress(&c.VIP.Address)),
				value("interface", orEmpty(&c.VIP.Interface, interfaceName(&c.VIP.Interface))),
				required("port", integer(&c.VIP.Port, 1, 65535)),
			}
		}),
	}
}

// apiAccess returns the keys of a section that tell how to reach an API server.
func apiAccess(url setter, ca, token, cert, key *string) []field {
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
