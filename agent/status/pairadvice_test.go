package status

import (
	"strings"
	"testing"
)

func TestPairAdvice(t *testing.T) {
	for why, want := range map[string]string{
		"n2 has no tiebreaker in its configuration":                       "write `tiebreaker: gateway`",
		"n2 cannot ask the tiebreaker: eth0 has no gateway":               "`sudo relevo doctor` there",
		"the tiebreaker 192.0.2.1 does not answer n2":                     "switch that device on",
		"the tiebreaker 192.0.2.1 is one of the two hosts":                "correct that",
		"the tiebreaker is 192.0.2.1 on n1, but 192.0.2.9 on n2":          "correct that",
		"the tiebreaker needs synchronous replication":                    "synchronous: true",
		"n2 does not hear the ARP requests of n1, as with port isolation": "one switch",
	} {
		if got := pairAdvice(why); !strings.Contains(got, want) {
			t.Errorf("for %q the advice is %q, without %q", why, got, want)
		}
	}
}
