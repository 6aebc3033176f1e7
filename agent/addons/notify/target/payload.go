package target

import (
	"cmp"
	"encoding/json"
	"net/url"
	"regexp"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// urgency grades a notification from 0, a notice, to 2, an alarm.
func urgency(n api.Notification) int {
	switch {
	case n.Severity == api.Critical:
		return 2
	case n.Severity == api.Info && n.State != api.AlertEnded && n.State != api.AlertTest:
		return 0
	}
	return 1
}

// priorityOf returns that of the URL, or else the one of a service's three levels that fits.
func (t Target) priorityOf(n api.Notification, levels ...string) json.Number {
	return json.Number(cmp.Or(t.priority, levels[urgency(n)]))
}

func belowTitle(n api.Notification) string { return strings.TrimPrefix(n.Message, n.Title+"\n") }

// chatText keeps foreign text from mentioning people, hiding a link or changing the type: chat services always read
// markup, and have no escape in common. So look-alikes stand in for its signs. Commands stay as they are, for copying.
func chatText(n api.Notification, maxBytes int) string {
	anywhere := strings.NewReplacer("@", "@\u200b", "<", "‹", "](", "] (", "**", "∗∗", "__", "＿＿", "~~", "∼∼", "||", "∣∣", "``", "''")
	inProse := strings.NewReplacer("*", "∗", "~", "∼")
	opensEmphasis := regexp.MustCompile(`\b_`) // Inside a word, as in lease_ttl, it has no effect.
	lines := strings.Split(anywhere.Replace(n.Title+"\n\n"+belowTitle(n)), "\n")
	for i, line := range lines {
		if strings.Count(line, "`")%2 == 1 {
			line = strings.ReplaceAll(line, "`", "'")
		}
		parts := strings.Split(line, "`")
		for j := 0; j < len(parts); j += 2 {
			parts[j] = opensEmphasis.ReplaceAllString(inProse.Replace(parts[j]), "＿")
		}
		lines[i] = strings.Join(parts, "`")
	}
	return sanitize.Text(strings.Join(lines, "\n"), maxBytes)
}

// payload returns the JSON for a target. It asks for no markup, so foreign text stays text.
func (t Target) payload(n api.Notification) any {
	var body map[string]any
	switch t.Kind {
	case Ntfy:
		tag := []string{"information_source", "warning", "rotating_light"}[urgency(n)]
		if urgency(n) == 1 && n.Severity == api.Info {
			tag = "white_check_mark"
		}
		body = map[string]any{"topic": t.to, "title": n.Title, "message": belowTitle(n), "priority": t.priorityOf(n, "2", "3", "4"), "tags": []string{tag}}
	case Telegram:
		body = map[string]any{"chat_id": t.to, "text": n.Title + "\n\n" + belowTitle(n), "link_preview_options": map[string]any{"is_disabled": true},
			"disable_notification": urgency(n) == 0}
		if t.thread != 0 {
			body["message_thread_id"] = t.thread
		}
	case Discord:
		body = map[string]any{"content": chatText(n, 2000), "allowed_mentions": map[string]any{"parse": []string{}}}
	case Slack, Chat:
		body = map[string]any{"text": chatText(n, 4000)}
	case Gotify:
		body = map[string]any{"title": n.Title, "message": belowTitle(n), "priority": t.priorityOf(n, "2", "5", "8")}
	case Pushover:
		body = map[string]any{"token": t.token, "user": t.to, "title": sanitize.Text(n.Title, 250), "message": sanitize.Text(belowTitle(n), 1024),
			"priority": t.priorityOf(n, "-1", "0", "1")}
	default:
		return n
	}
	if t.from != "" {
		body["username"] = t.from
	}
	extra, _ := url.ParseQuery(t.extra) // fields has encoded it
	for name := range extra {
		if tags, isList := body[name].([]string); isList {
			body[name] = append(tags, strings.Split(extra.Get(name), ",")...)
		} else {
			body[name] = extra.Get(name)
		}
	}
	return body
}
