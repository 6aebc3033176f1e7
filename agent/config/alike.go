package config

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Scope tells on which hosts a key has to have the same value.
type Scope int

// The scopes. The master acts on a key of the candidates, and the arbiter on one of the voters.
const (
	OnCandidates Scope = 1 << iota
	OnVoters
)

// String names the hosts.
func (s Scope) String() string {
	switch s {
	case OnCandidates:
		return "candidates"
	case OnVoters:
		return "voters"
	}
	return "candidates and voters"
}

// AlikeKey is a key whose effect would change with the master or the arbiter, if the hosts differed in it.
type AlikeKey struct {
	Key   string
	Scope Scope
}

// AlikeKeys lists those that the status compares. TestEveryKeyHasAScope has the reasons for all others.
var AlikeKeys = []AlikeKey{
	{"lease_ttl", OnCandidates | OnVoters},
	{"max_lag", OnCandidates | OnVoters},
	{"max_failovers", OnVoters},
	{"accept_lost_writes", OnVoters},
	{"fence.command", OnVoters},
	{"kubernetes.services", OnCandidates},
	{"kubernetes.namespaces", OnCandidates},
	{"kubernetes.selector", OnCandidates},
	{"kubernetes.load_balancer", OnCandidates},
	{"domains.publish", OnCandidates},
	{"domains.import", OnCandidates},
	{"updates.renew_at", OnCandidates},
	{"candidate.pod_failover", OnCandidates},
}

// Alike is the value of one of [AlikeKeys]. Members of different releases compare these texts, so their form must not
// change.
type Alike struct {
	Key   string `json:"key"`
	Value string `json:"value"`
	Scope Scope  `json:"-"`
}

// Alike returns the values of [AlikeKeys], without those that c lacks.
func (c *Config) Alike() (values []Alike) {
	settings := c.Settings()
	for _, k := range AlikeKeys {
		for _, s := range settings {
			if s.Key == k.Key {
				values = append(values, Alike{k.Key, comparableText(s.Key, s.Value), k.Scope})
			}
		}
	}
	return values
}

// comparableText returns a short text that is the same for all values with the same effect.
func comparableText(key string, value any) string {
	text := fmt.Sprint(value)
	if list, isList := value.([]any); isList {
		if key == "fence.command" && len(list) > 0 {
			return "set" // its arguments may be secret, and each voter may reach the device in its own way
		}
		var entries []string
		for _, entry := range list {
			entries = append(entries, fmt.Sprint(entry))
		}
		slices.Sort(entries)
		text = strings.Join(entries, ", ")
	}
	const most = 80
	if len(text) > most {
		return fmt.Sprintf("%s… (%.4x)", sanitize.Cut(text, most), sha256.Sum256([]byte(text)))
	}
	return text
}
