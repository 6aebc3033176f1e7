package config

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/lease"
)

// YAML returns c as a relevo.yaml that leaves nothing to defaults. Parsing it returns c again.
func (c *Config) YAML() string {
	var w writer
	w.str(0, "cluster", c.Cluster)
	w.str(0, "node", c.Node)
	w.str(0, "data_dir", c.DataDir)
	w.str(0, "interface", c.Interface)
	advertise := ""
	if c.Advertise.IsValid() {
		advertise = c.Advertise.String()
	}
	w.str(0, "advertise", advertise)
	w.raw(0, "lease_ttl", Short(c.LeaseTTL))
	w.raw(0, "max_lag", Short(c.MaxLag))
	if c.MaxFailovers == lease.Unlimited {
		w.raw(0, "max_failovers", "unlimited")
	} else {
		w.raw(0, "max_failovers", strconv.Itoa(c.MaxFailovers))
	}
	w.raw(0, "accept_lost_writes", strconv.FormatBool(c.AcceptLostWrites))
	w.str(0, "tiebreaker", c.Tiebreaker)
	w.raw(0, "accept_manual_failover", strconv.FormatBool(c.AcceptManualFailover))
	w.raw(0, "voter", strconv.FormatBool(c.Voter))
	w.raw(0, "gossip", "")
	w.raw(1, "port", strconv.Itoa(c.Gossip.Port))
	w.str(1, "key_file", c.Gossip.KeyFile)
	w.raw(0, "peer", "")
	w.raw(1, "port", strconv.Itoa(c.Peer.Port))
	w.str(1, "pki_dir", c.Peer.PKIDir)
	w.list(0, "join", c.Join)
	w.raw(0, "mdns", "")
	w.str(1, "backend", string(c.MDNS.Backend))
	w.raw(0, "http", "")
	w.str(1, "listen", c.HTTP.Listen)
	w.raw(0, "fence", "")
	w.list(1, "command", c.Fence.Command)
	w.raw(1, "timeout", Short(c.Fence.Timeout))
	w.health(c.Health)
	w.kubernetes(c.Kubernetes)
	w.services(c)
	w.domains(c)
	w.backup(c.Backup)
	w.updates(c.Updates)
	w.str(0, "socket", c.Socket)
	w.raw(0, "access", "")
	w.str(1, "others", string(c.Access.Others))
	w.raw(0, "log", "")
	w.str(1, "level", strings.ToLower(c.Log.Level.String()))
	if c.Candidate != nil {
		w.candidate(c.Candidate)
	} else if c.noCandidate {
		w.raw(0, "candidate", "false")
	}
	return w.b.String()
}

type writer struct{ b strings.Builder }

func (w *writer) candidate(c *Candidate) {
	w.raw(0, "candidate", "")
	w.raw(1, "priority", strconv.Itoa(c.Priority))
	w.raw(1, "never", strconv.FormatBool(c.Never))
	w.raw(1, "pod_failover", strconv.FormatBool(c.PodFailover))
	cp := c.ControlPlane
	w.raw(1, "control_plane", "")
	w.str(2, "kind", string(cp.Kind))
	w.str(2, "data_dir", cp.DataDir)
	w.list(2, "units", cp.Units)
	w.list(2, "standby_units", cp.StandbyUnits)
	w.stored(cp)
	w.raw(2, "api", "")
	w.apiAccess(3, cp.API.access())
	w.raw(3, "start_timeout", Short(cp.API.StartTimeout))
	w.raw(3, "grace", Short(cp.API.Grace))
	w.raw(1, "replica", "")
	w.raw(2, "synchronous", strconv.FormatBool(c.Replica.Synchronous))
	w.raw(2, "sync_interval", Short(c.Replica.SyncInterval))
	w.raw(2, "verify_interval", orOffText(c.Replica.VerifyInterval))
	w.raw(1, "rehearsal", "")
	w.raw(2, "every", orOffText(c.Rehearsal.Every))
	w.str(2, "at", timeOfDayText(c.Rehearsal.At))
	w.raw(2, "memory", strconv.FormatInt(c.Rehearsal.Memory>>20, 10)+"MiB")
	w.str(1, "hot_standby", string(c.HotStandby))
	if v := c.VIP; v != nil {
		w.raw(1, "vip", "")
		w.str(2, "address", v.Address.String())
		w.str(2, "interface", v.Interface)
		w.raw(2, "port", strconv.Itoa(v.Port))
	} else if c.noVIP {
		w.raw(1, "vip", "false")
	}
}

// stored writes what the control plane keeps on the disk.
func (w *writer) stored(cp ControlPlane) {
	w.raw(2, "datastore", "")
	w.str(3, "kind", string(cp.Datastore.Kind))
	w.str(3, "path", cp.Datastore.Path)
	if d := cp.Datastore; d.Kind == DatastoreEtcd {
		w.str(3, "url", d.URL)
		w.str(3, "ca_file", d.CAFile)
		w.str(3, "client_cert_file", d.ClientCertFile)
		w.str(3, "client_key_file", d.ClientKeyFile)
	}
	w.list(2, "identity", cp.Identity)
}

// raw writes a key and a value that needs no quotes; "" starts a section.
func (w *writer) raw(depth int, key, value string) {
	w.b.WriteString(strings.Repeat("  ", depth) + key + ":")
	if value != "" {
		w.b.WriteString(" " + value)
	}
	w.b.WriteByte('\n')
}

func (w *writer) str(depth int, key, value string) { w.raw(depth, key, Scalar(value)) }

func (w *writer) list(depth int, key string, values []string) {
	if len(values) == 0 {
		w.raw(depth, key, "[]")
		return
	}
	w.raw(depth, key, "")
	for _, v := range values {
		fmt.Fprintf(&w.b, "%s- %s\n", strings.Repeat("  ", depth+1), Scalar(v))
	}
}

// plain matches texts that need no quotes in YAML, and keyword those that some parsers read as
// truth values or null.
var (
	plain   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z/][A-Za-z0-9/._-]*$`) })
	keyword = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?i:true|false|yes|no|on|y|n|null)$`) })
)

// Scalar returns a text as a value of YAML. A name such as 4 or no needs quotes there.
func Scalar(s string) string {
	if plain().MatchString(s) && !keyword().MatchString(s) {
		return s
	}
	return strconv.Quote(s)
}
