package bugreport

import (
	"cmp"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"

	"relevo.dev/relevo/agent/util/sanitize"
)

// removed stands for text that was left out.
const removed = "[removed]"

// minSecretLength keeps words such as "master" in a fence command from being removed from the whole report.
const minSecretLength = 7

// introductions lists the words after which relevo's messages repeat another program without quotation marks.
var introductions = []string{
	"k3s says: ",
	"apt-get says: ",
	"the other domain says: ",
	"last output",
	"exits at each start",
	"has not started",
	"the API server responded with ",
	"Kubernetes refuses its pod: ",
	"rejects the pod: ",
	"ends with code ",
	"of the token, ",
}

// causes lists the errors that are named even if they come after the start of a quotation. Some are apt's.
var causes = []string{
	"connection refused",
	"connection reset by peer",
	"context canceled",
	"context deadline exceeded",
	"could not resolve",
	"don't have enough free space",
	"i/o timeout",
	"input/output error",
	"is not signed",
	"is not valid yet",
	"no route to host",
	"no space left on device",
	"no such file or directory",
	"permission denied",
	"read-only file system",
	"temporary failure resolving",
}

var (
	// harmlessQuote matches the URL in an error of net/http, the result of a job of systemd, and a term's holder.
	harmlessQuote = lazyRegexp(`\b(Get|Post|Put|Patch|Delete|systemd says|held by) "([^"\s]*)"`)
	// quotationStart matches a quotation mark, a printed object, a key, the position of a mistake in a file or in a
	// Service, and the errors of YAML, programs, etcd and the API server that go on with their input or output.
	quotationStart = lazyRegexp(`["{]|map\[|-----BEGIN|[a-z]:\d+:\d+: |yaml: |exit status \d+: |answered \d{3}|` +
		`Service \S+/\S+: |Internal error occurred|probe failed|` + strings.Join(introductions, "|"))
	anyURL = lazyRegexp(`[\w+.-]+://\S+`)
	// addressURL matches the part of a URL that is kept. A host name may be a secret, and in pover://KEY@TOKEN it is one.
	addressURL = lazyRegexp(`^(https?://\d+\.\d+\.\d+\.\d+(?::\d+)?)(?:[/:][^@]*)?$`)
	// labelledSecret matches a secret after its name.
	labelledSecret = lazyRegexp(`(?i)((?:password|passwd|secret|token|key)=|password: |--(?:password|secret|token) |bearer )\S+`)
	// secretForm matches a join token, a bootstrap token of Kubernetes, and a word with a long run of letters and digits.
	secretForm = lazyRegexp(`(?i)\w{8}(?:-\w{8}){2,}|\b\w{6}\.[a-z0-9]{16}\b|\S*(?:[a-z0-9]{24}|[\w-]{43}|[a-z0-9+/]{20}=)\S*`)
)

func lazyRegexp(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

// redactor makes free text fit to publish.
type redactor struct {
	stored *strings.Replacer
}

// newRedactor returns a redactor that also removes each word of the secrets, since a message may have only the
// password of a URL, or only one argument of a command.
func newRedactor(secrets []string) redactor {
	var words []string
	for _, secret := range secrets {
		decoded, _ := url.PathUnescape(secret) // It is empty if the secret is not encoded like a URL.
		words = append(words, strings.FieldsFunc(secret+" "+decoded, isSeparator)...)
	}
	// A Replacer tries its words in order, and one may begin with another.
	slices.SortStableFunc(words, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	var pairs []string
	for _, word := range words {
		_, notAnAddress := netip.ParseAddr(word)
		if len(word) >= minSecretLength && notAnAddress != nil {
			pairs = append(pairs, word, removed)
		}
	}
	return redactor{stored: strings.NewReplacer(pairs...)}
}

func isSeparator(r rune) bool {
	return unicode.IsSpace(r) || strings.ContainsRune(`:/@?&=,;"'`, r)
}

// text returns a message on one line, without what it quotes and without secrets.
func (r redactor) text(message string) string {
	message = cutQuotation(message)
	message = anyURL().ReplaceAllStringFunc(message, redactURL)
	message = labelledSecret().ReplaceAllString(message, "${1}"+removed)
	message = secretForm().ReplaceAllString(message, removed)
	return sanitize.Printable(r.stored.Replace(message))
}

// cutQuotation ends a message where its first quotation begins. The end of a quotation cannot be found reliably,
// since the quoted text may have quotation marks of its own.
func cutQuotation(message string) string {
	message = harmlessQuote().ReplaceAllString(message, "$1 $2")
	start := quotationStart().FindStringIndex(message)
	if start == nil || start[1] == len(message) {
		return message
	}
	kept := strings.TrimRight(message[:start[1]], `"{ `) + " " + removed
	rest := strings.ToLower(message[start[1]:])
	for _, cause := range causes {
		if strings.Contains(rest, cause) {
			return kept + ": " + cause
		}
	}
	return kept
}

func redactURL(address string) string {
	match := addressURL().FindStringSubmatch(address)
	switch {
	case match == nil:
		return removed
	case match[1] == address:
		return address
	}
	return match[1] + "/" + removed
}
