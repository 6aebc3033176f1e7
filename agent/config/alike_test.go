package config

import (
	"slices"
	"strings"
	"testing"
)

// notCompared has each key that is not in AlikeKeys, under the reason. A section does not stand for its keys, so that a
// new one needs a decision.
var notCompared = map[string]string{
	"the certificates enforce it": "cluster",
	"each standby compares it, or what follows from it, with the master: see package readiness": `candidate.vip.address candidate.vip.port
		candidate.control_plane.kind candidate.control_plane.datastore.kind candidate.control_plane.identity`,
	"the hosts of a pair compare the addresses that it stands for":                               "tiebreaker",
	"one member's word counts":                                                                   "accept_manual_failover",
	"the master reports a standby that does not confirm, and one on Wi-Fi may differ on purpose": "candidate.replica.synchronous",
	"it names this host, its files, its addresses or its units": `node data_dir interface advertise gossip.port gossip.key_file peer.port
		peer.pki_dir join mdns.backend http.listen socket services.dir kubernetes.node kubernetes.api.url kubernetes.api.ca_file
		kubernetes.api.token_file kubernetes.api.client_cert_file kubernetes.api.client_key_file candidate.vip.interface
		candidate.control_plane.data_dir candidate.control_plane.units candidate.control_plane.standby_units
		candidate.control_plane.datastore.path candidate.control_plane.datastore.url candidate.control_plane.datastore.ca_file
		candidate.control_plane.datastore.client_cert_file candidate.control_plane.datastore.client_key_file
		candidate.control_plane.api.url candidate.control_plane.api.ca_file candidate.control_plane.api.token_file
		candidate.control_plane.api.client_cert_file candidate.control_plane.api.client_key_file`,
	"it suits this host's hardware": `fence.timeout health.disk_free_percent health.disk_free_mb health.inodes_free_percent health.slow_write
		health.drive_errors health.worn_percent health.hot_celsius health.memory_free_percent health.memory_stall_percent
		health.unsynced_for health.clock_jump health.carrier_changes health.link_error_percent health.weak_signal_dbm health.probe
		candidate.control_plane.api.start_timeout candidate.control_plane.api.grace candidate.replica.sync_interval
		candidate.replica.verify_interval candidate.rehearsal.every candidate.rehearsal.at candidate.rehearsal.memory candidate.hot_standby`,
	"this host does it, whoever is the master": `voter access.others log.level kubernetes.conditions cloudy.bridge cloudy.join cloudy.port
		cloudy.interface cloudy.advertise cloudy.micro_cloud cloudy.publish dns.listen dns.allow backup.folder backup.every backup.at
		backup.check_every backup.keep.days backup.keep.weeks backup.keep.months backup.recipients backup.applications updates.window
		candidate.priority candidate.never`,
}

func TestEveryKeyHasAScope(t *testing.T) {
	var decided []string
	for _, k := range AlikeKeys {
		decided = append(decided, k.Key)
	}
	for _, keys := range notCompared {
		decided = append(decided, strings.Fields(keys)...)
	}
	for _, key := range allPaths() {
		isSection := slices.ContainsFunc(allPaths(), func(other string) bool { return strings.HasPrefix(other, key+".") })
		if i := slices.Index(decided, key); i >= 0 {
			decided = slices.Delete(decided, i, i+1)
		} else if !isSection {
			t.Errorf("must %s be alike on several hosts? Add it to AlikeKeys or to notCompared", key)
		}
	}
	if len(decided) > 0 {
		t.Errorf("these are no keys, or are listed twice: %q", decided)
	}
}

func TestAlikeValues(t *testing.T) {
	long := strings.Repeat("a", 60) + ", " + strings.Repeat("b", 60)
	for _, tc := range []struct {
		a, b string
		same bool
	}{
		{"lease_ttl: 60s", "lease_ttl: 1m", true},
		{"kubernetes: {namespaces: [a, b]}", "kubernetes: {namespaces: [b, a]}", true},
		{"kubernetes: {namespaces: [" + long + "]}", "kubernetes: {namespaces: [" + long + "c]}", false},
		{"fence: {command: [/bin/off, secret]}", "fence: {command: [/bin/other]}", true},
		{"fence: {command: [/bin/off]}", "", false},
	} {
		if a := mustParse(t, k3sHost+tc.a).Alike(); slices.Equal(a, mustParse(t, k3sHost+tc.b).Alike()) != tc.same || len(a) != len(AlikeKeys) {
			t.Errorf("%+v: %v", tc, a)
		}
	}
}
