package k3s

import (
	"regexp"
	"strconv"
	"strings"
	"sync"
)

var fatalPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`level=fatal msg=("(?:[^"\\\n]|\\.)*"|[^"\n].*)`)
})

// failurePatterns match the lines that explain a failure, the most telling kind first. The group is the message.
var failurePatterns = sync.OnceValue(func() []*regexp.Regexp {
	return []*regexp.Regexp{
		// When one component fails, k3s logs this and stops the others, which then report errors of their own.
		regexp.MustCompile(`(?m)level=error msg=("Shutdown request received: .*")$`),
		fatalPattern(),
		regexp.MustCompile(`(?m)^((?:panic|fatal error|Error): .+)$`),
		regexp.MustCompile(`(?m)^F\d{4} [^\]\n]*\] (.+)$`),
		// systemd reports the failures that k3s cannot log itself.
		regexp.MustCompile(`(?m)\.service: (Failed at step .+|.*OOM killer.*)$`),
		regexp.MustCompile(`(?m)\.service: (Main process exited, code=(?:killed|dumped).+)$`),
		regexp.MustCompile(`(?m)level=error msg=(.+)$`),
		regexp.MustCompile(`(?m)level=\w+ msg=("Waiting to retrieve agent configuration.*")$`),
	}
})

// Failure returns the message in the journal of a k3s unit that explains why it exits or does not start; "" = there is
// none. That is seldom the last line, since k3s goes on logging while it shuts down.
func Failure(journal string) string {
	for _, pattern := range failurePatterns() {
		if message := lastMessage(pattern, journal); message != "" {
			return message
		}
	}
	return ""
}

// FatalMessage returns the last message that k3s has logged as fatal; "" = there is none. Unlike [Failure] it ignores
// crashes and errors, which do not prove that k3s refuses its settings.
func FatalMessage(log string) string { return lastMessage(fatalPattern(), log) }

// lastMessage returns the message in the last match of pattern in log, without quotes and k3s's prefixes, as one line;
// "" = there is no match.
func lastMessage(pattern *regexp.Regexp, log string) string {
	matches := pattern.FindAllStringSubmatch(log, -1)
	if matches == nil {
		return ""
	}
	message := unquoted(matches[len(matches)-1][1])
	message = unquoted(strings.TrimPrefix(message, "Shutdown request received: "))
	return strings.Join(strings.Fields(strings.TrimPrefix(message, "Error: ")), " ")
}

func unquoted(text string) string {
	if plain, err := strconv.Unquote(text); err == nil {
		return plain
	}
	return text
}
