package inbox

import (
	"fmt"
	"regexp"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// A message may have so many words, and some more for each cause and failover, since it has to name them all.
const baseWords, wordsPerCause = 60, 10

var (
	jargon = regexp.MustCompile(`(?i)\b(terms?|arbiters?|revisions?|leases?|fenc(e|es|ed|ing))\b`)
	advice = regexp.MustCompile("^(Do: |There is nothing to do|Keep .* switched off|The last changes)")
)

// CheckWording returns how a notification fails a reader of a phone: by jargon, by its length, or by a second sentence
// that does not say what to do.
func CheckWording(n api.Notification) error {
	causes := map[string]bool{}
	for _, p := range n.Problems {
		causes[p.Cause] = true
	}
	_, rest, _ := strings.Cut(n.Message, "\n")
	switch words := len(strings.Fields(n.Message)); {
	case jargon.MatchString(n.Message):
		return fmt.Errorf("the message has the word %q: %s", jargon.FindString(n.Message), n.Message)
	case words > baseWords+wordsPerCause*(len(causes)+len(n.Failovers)):
		return fmt.Errorf("the message has %d words: %s", words, n.Message)
	case n.State != api.AlertTest && !advice.MatchString(rest):
		return fmt.Errorf("the second sentence is no advice: %s", n.Message)
	}
	return nil
}
