package files

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
)

var missingSpace = sync.OnceValue(func() *regexp.Regexp {
	const keys = `address|check|cloudy|description|host|http|interval|name|port|subtypes|tcp|timeout|txt|type|unit`
	return regexp.MustCompile(`^(?:((?:- +)?(?:` + keys + `)):([^ ].*)|(` + keys + `) *= *(.+))$`)
})

// findSyntaxMistake returns the first line with a common mistake, and its correction. The parser of YAML often
// names another line, and not the cause. Line 0 = there is none.
func findSyntaxMistake(text string) (line, column int, what string) {
	for i, l := range strings.Split(text, "\n") {
		s := strings.TrimSpace(l)
		column := 1 + len(l) - len(strings.TrimLeft(l, " \t"))
		if s == "" || s[0] == '#' {
			continue
		}
		if strings.Contains(l[:column-1], "\t") {
			return i + 1, column, "a tab cannot indent: use spaces"
		}
		s, _, _ = strings.Cut(s, " #")
		if m := missingSpace().FindStringSubmatch(s); m != nil {
			return i + 1, column, fmt.Sprintf("a colon and a space are needed after a key: write %s", quote(m[1]+m[3]+": "+m[2]+m[4]))
		}
		key, value, _ := strings.Cut(s, ": ")
		if value = strings.TrimSpace(value); strings.Contains(value, ": ") && !strings.ContainsAny(value[:1], `"'[{|>#`) {
			return i + 1, column, fmt.Sprintf("a text with a colon needs quotes: write %s", quote(key+`: "`+value+`"`))
		}
	}
	return 0, 0, ""
}
