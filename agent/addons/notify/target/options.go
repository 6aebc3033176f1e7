package target

import (
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// options is the query of a URL. It remembers which were read, so that none is ignored silently.
type options struct {
	pairs  []string // NAME=VALUE as written
	unused []string // other parts of the URL
	host   string   // as written: Apprise may have a topic there, whose case matters
}

func (o *options) add(query string) {
	o.pairs = append(o.pairs, strings.FieldsFunc(query, func(r rune) bool { return r == '&' })...)
}

// take removes the options that have any of names, and returns their values with commas between them.
func (o *options) take(names ...string) string {
	var values []string
	o.pairs = slices.DeleteFunc(o.pairs, func(pair string) bool {
		name, value, _ := strings.Cut(pair, "=")
		wanted := slices.Contains(names, strings.ToLower(name))
		if wanted {
			values = append(values, strings.TrimSpace(unescape(value)))
		}
		return wanted
	})
	return strings.Join(values, ",")
}

func (o *options) isOn(names ...string) bool {
	return matches(`(?i)^(yes|true|on|1)$`, o.take(names...))
}

func (o *options) isOff(names ...string) bool {
	return matches(`(?i)^(no|false|off|0)$`, o.take(names...))
}

// takeRest removes all options, and returns them as a query.
func (o *options) takeRest() string {
	query := strings.Join(o.pairs, "&")
	o.pairs = nil
	return query
}

// takeHeaders removes Shoutrrr's @NAME=VALUE and Apprise's +NAME=VALUE, and returns them as a query.
func (o *options) takeHeaders() string {
	headers := url.Values{}
	o.pairs = slices.DeleteFunc(o.pairs, func(pair string) bool {
		name, value, _ := strings.Cut(pair, "=")
		name = unescape(name)
		value = unescape(strings.ReplaceAll(value, "+", " "))
		isHeader := matches(`^[@+][\w-]+$`, name) && matches(`^[ -~]*$`, value)
		if isHeader {
			headers.Add(name[1:], value)
		}
		return isHeader
	})
	return headers.Encode()
}

// dropFields removes Shoutrrr's $NAME=VALUE and Apprise's :NAME=VALUE, which add to the JSON there. Apprise's
// -NAME=VALUE becomes NAME=VALUE, a parameter of the webhook.
func (o *options) dropFields() {
	var kept []string
	for _, pair := range o.pairs {
		isField := matches(`^[$:]`, unescape(pair))
		o.noteIgnored(isField, "the extra JSON fields")
		if !isField {
			kept = append(kept, strings.TrimPrefix(pair, "-"))
		}
	}
	o.pairs = kept
}

// takePriority returns a number within limits, also for one of names, which count from lowest; "" = there is none.
func (o *options) takePriority(lowest, highest int, names ...string) string {
	text := strings.ToLower(o.take("priority"))
	n, err := strconv.Atoi(text)
	if i := slices.Index(names, text); i >= 0 {
		n, err = lowest+i, nil
	}
	if err == nil && n >= lowest && n <= highest {
		return strconv.Itoa(n)
	}
	o.noteIgnored(text != "", "the option priority")
	return ""
}

func (o *options) noteIgnored(present bool, part string) {
	if present {
		o.unused = append(o.unused, part)
	}
}

// ignored names the parts that nothing has read. A text without a plain name may be a piece of a secret.
func (o *options) ignored() []string {
	parts := slices.Clone(o.unused)
	for _, pair := range o.pairs {
		name, _, hasValue := strings.Cut(pair, "=")
		if hasValue && matches(`^[A-Za-z_]{1,20}$`, name) {
			parts = append(parts, "the option "+name)
		} else {
			parts = append(parts, "an unknown option")
		}
	}
	slices.Sort(parts)
	return slices.Compact(parts)
}

// unescape leaves a text alone that is not percent-encoded. A plus stays, as in a mail address.
func unescape(s string) string {
	if plain, err := url.PathUnescape(s); err == nil {
		return plain
	}
	return s
}
