package target

import (
	"cmp"
	"errors"
	"net/url"
	"path"
	"strings"
)

// This file has the spellings of Shoutrrr and Apprise for chat and push services. Most stand for a URL that the service
// hands out itself.

const (
	discordForm  = "https://discord.com/api/webhooks/ID/TOKEN"
	slackForm    = "https://hooks.slack.com/services/…"
	pushoverHost = "api.pushover.net"
	gchatHost    = "chat.googleapis.com"
)

// splitURL takes USER@A/B/C?QUERY apart. Its first segment is no host, and keeps its case.
func (o *options) splitURL(rest string) (user string, segments []string) {
	rest, query, _ := strings.Cut(rest, "?")
	o.add(query)
	authority, _, _ := strings.Cut(rest, "/")
	if i := strings.LastIndex(authority, "@"); i >= 0 {
		user, rest = unescape(rest[:i]), rest[i+1:]
	}
	for segment := range strings.FieldsFuncSeq(rest, func(r rune) bool { return r == '/' }) {
		segments = append(segments, unescape(segment))
	}
	return user, segments
}

// parseDiscord parses TOKEN@ID and [NAME@]ID/TOKEN.
func parseDiscord(rest string, o *options) (Target, error) {
	name, segments := o.splitURL(rest)
	if len(segments) == 1 {
		name, segments = "", append(segments, name)
	}
	webhook := strings.Join(segments, "/")
	if !matches(`^\d+/[\w-]+$`, webhook) {
		return Target{}, errors.New("the Discord URL needs the webhook's ID and token: use " + discordForm)
	}
	t := Target{Kind: Discord, Host: "discord.com", endpoint: "https://discord.com/api/webhooks/" + webhook, from: cmp.Or(o.take("username", "botname"), name)}
	if thread := o.take("thread", "thread_id"); thread != "" {
		t.endpoint += "?thread_id=" + url.QueryEscape(thread)
	}
	return t, nil
}

// parseSlack parses hook:A-B-C@webhook and [NAME@]A/B/C[/CHANNEL].
func parseSlack(rest string, o *options) (Target, error) {
	name, segments := o.splitURL(rest)
	if token, isHook := strings.CutPrefix(name, "hook:"); isHook {
		o.noteIgnored(strings.Join(segments, "") != "webhook", "the channel")
		name, segments = "", strings.Split(token, "-")
	}
	if len(segments) < 3 || !matches(`^[A-Z0-9]+/[A-Z0-9]+/\w+$`, strings.Join(segments[:3], "/")) {
		return Target{}, errors.New("the Slack URL needs an incoming webhook, and a bot token will not do: use " + slackForm)
	}
	o.noteIgnored(len(segments) > 3, "the channel") // a webhook belongs to one
	o.noteIgnored(name != "", "the bot's name")
	return Target{Kind: Slack, Host: "hooks.slack.com", endpoint: "https://hooks.slack.com/services/" + strings.Join(segments[:3], "/")}, nil
}

// parseGoogleChat parses SPACE/KEY/TOKEN.
func parseGoogleChat(rest string, o *options) (Target, error) {
	user, segments := o.splitURL(rest)
	if len(segments) != 3 || user != "" {
		return Target{}, errors.New("the Google Chat URL needs a space, a key and a token: use the URL that Google Chat shows")
	}
	query := url.Values{"key": {segments[1]}, "token": {segments[2]}}
	return Target{Kind: Chat, Host: gchatHost, endpoint: "https://" + gchatHost + "/v1/spaces/" + url.PathEscape(segments[0]) + "/messages?" + query.Encode()}, nil
}

// parsePushover parses shoutrrr:TOKEN@USER and USER@TOKEN[/DEVICE…].
func parsePushover(scheme, rest string, o *options) (Target, error) {
	user, segments := o.splitURL(rest)
	segments = append(segments, "")
	token := segments[0]
	if scheme == "pushover" {
		_, token, _ = strings.Cut(user, ":")
		user = segments[0]
	}
	return newPushover(user, token, strings.Join(segments[1:], ","), o)
}

func newPushover(user, token, devices string, o *options) (Target, error) {
	if !matches(`^\w+$`, user) || !matches(`^\w+$`, token) {
		return Target{}, errors.New("the Pushover URL needs your user key and an application's token: use pover://USER_KEY@TOKEN")
	}
	// The highest priority needs a retry interval, and an acknowledgement.
	t := Target{Kind: Pushover, Host: pushoverHost, endpoint: "https://" + pushoverHost + "/1/messages.json", to: user, token: token,
		priority: o.takePriority(-2, 1, "low", "moderate", "normal", "high")}
	t.extra = encodeFields("device", strings.Trim(devices+o.take("device", "devices"), ","), "sound", o.take("sound"))
	return t, nil
}

// encodeFields encodes those of NAME, VALUE, NAME, VALUE… that have a value.
func encodeFields(pairs ...string) string {
	values := url.Values{}
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			values.Set(pairs[i], pairs[i+1])
		}
	}
	return values.Encode()
}

// asGotify takes HOST[/PATH]/TOKEN, or HOST[/PATH]/message?token=TOKEN.
func asGotify(t Target, u *url.URL, o *options) (Target, error) {
	base, token := path.Split(strings.TrimRight(u.Path, "/"))
	if token == "message" {
		token = o.take("token")
	}
	if !matches(`^[\w.-]+$`, token) {
		return Target{}, errors.New("the Gotify URL needs an application's token: use gotify://HOST/TOKEN")
	}
	t.Kind = Gotify
	t.endpoint = (&url.URL{Scheme: httpScheme(u.Scheme, o), Host: u.Host, Path: base + "message", RawQuery: "token=" + token}).String()
	t.priority = o.takePriority(0, 10)
	return t, nil
}

// asMattermost takes Shoutrrr's [NAME@]HOST/TOKEN[/CHANNEL] and Apprise's [NAME@]HOST[/PATH]/TOKEN.
func asMattermost(t Target, u *url.URL, o *options) (Target, error) {
	hook, channel := strings.Trim(u.Path, "/"), o.take("channel", "to")
	if u.Scheme == "mattermost" && strings.Contains(hook, "/") {
		hook, channel, _ = strings.Cut(hook, "/")
	}
	base, token := path.Split("/" + hook)
	if token == "" {
		return Target{}, errors.New("the Mattermost URL needs the webhook's token: use https://HOST/hooks/TOKEN")
	}
	o.noteIgnored(t.password != "", "the password")
	endpoint := url.URL{Scheme: httpScheme(u.Scheme, o), Host: u.Host, Path: strings.TrimSuffix(base, "hooks/") + "hooks/" + token}
	return Target{Kind: Chat, Host: u.Host, endpoint: endpoint.String(), from: t.user, extra: encodeFields("channel", channel)}, nil
}

// asGeneric takes Shoutrrr's generic:// and Apprise's json://. Options that are neither's belong to the webhook.
func asGeneric(t Target, u *url.URL, o *options) Target {
	u.Scheme = httpScheme(u.Scheme, o)
	t.header = o.takeHeaders()
	for _, option := range [][2]string{{"template", "json"}, {"contenttype", "application/json"}, {"method", "post"}, {"titlekey", "title"}, {"messagekey", "message"}, {"title", ""}} {
		value := o.take(option[0])
		o.noteIgnored(value != "" && !strings.EqualFold(value, option[1]), "the option "+option[0])
	}
	o.dropFields()
	u.RawQuery = o.takeRest()
	t.endpoint = u.String()
	return t
}

// httpScheme returns http or https. Shoutrrr means TLS by ntfy:// and gotify://, and Apprise does not. A token must not
// travel unencrypted by mistake, so these have TLS.
func httpScheme(scheme string, o *options) string {
	disabled := o.isOn("disabletls")
	if strings.EqualFold(o.take("scheme"), "http") || disabled || strings.HasSuffix(scheme, "http") || scheme == "json" || scheme == "mmost" {
		return "http"
	}
	return "https"
}

// chatKind recognises the webhook of a chat service, which would refuse relevo's own JSON; "" = it is none.
func chatKind(u *url.URL) Kind {
	discord := matches(`^(\w+\.)?discord(app)?\.com$`, u.Host) && matches(`^/api(/v\d+)?/webhooks/`, u.Path)
	switch {
	case discord && !strings.HasSuffix(u.Path, "/slack"):
		return Discord
	case discord, u.Host == "hooks.slack.com":
		return Slack
	case u.Host == gchatHost, matches(`/hooks/([a-z0-9]{26}|\w{17,24}/\w{48})$`, u.Path): // Mattermost, Rocket.Chat
		return Chat
	}
	return ""
}
