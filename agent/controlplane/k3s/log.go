package k3s

import (
	"regexp"
	"strconv"
	"strings"
	"sync"
)

// failurePatterns match the lines that explain a failure, the most telling kind first. The group is the message.
var failurePatterns = sync.OnceValue(func() []*regexp.Regexp {
	return []*regexp.Regexp{
		// When one component fails, k3s logs this and stops the others, which then report errors of their own.
		regexp.MustCompile(`(?m)level=error msg=("Shutdown request received: .*")$`),
		regexp.MustCompile(`(?m)level=fatal msg=(.+)$`),
		regexp.MustCompile(`(?m)^((?:panic|fatal error|Error): .+)$`),
		regexp.MustCompile(`(?m)^F\d{4} [^\]\n]*\] (.+)$`),
		// systemd reports what k3s could not.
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
		matches := pattern.FindAllStringSubmatch(journal, -1)
		if matches == nil {
			continue
		}
		message := unquoted(matches[len(matches)-1][1])
		message = unquoted(strings.TrimPrefix(message, "Shutdown request received: "))
		return strings.Join(strings.Fields(strings.TrimPrefix(message, "Error: ")), " ")
	}
	return ""
}

func unquoted(text string) string {
	if plain, err := strconv.Unquote(text); err == nil {
		return plain
	}
	return text
}
