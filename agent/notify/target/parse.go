// Package target parses the URLs of notification targets, and sends to them.
//
// Every part of a URL but its host may be a secret. So no error quotes a URL, and what a server says is available
// only through [Explain].
package target

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/util/sanitize"
)

// MaxURL limits a URL in bytes.
const MaxURL = 1500

// Kind names the protocol of a target.
type Kind string

// The kinds.
const (
	Ntfy      Kind = "ntfy"
	Telegram  Kind = "telegram"
	Mail      Kind = "mail"
	Webhook   Kind = "webhook"
	Heartbeat Kind = "heartbeat"
)

// Target is a parsed URL. Two spellings of one target are equal.
type Target struct {
	Kind Kind
	Host string // with its port, if it has one; no secret

	endpoint       string // for HTTP
	user, password string
	to             string // a topic, a chat, or mail addresses with commas between them
	thread         int    // in a Telegram chat
	from           string
	security       security
}

// String describes the target without its secrets.
func (t Target) String() string { return string(t.Kind) + " at " + t.Host }

const (
	ntfyForm     = "ntfy://HOST/TOPIC"
	telegramForm = "telegram://BOT_TOKEN@telegram?chats=CHAT_ID"
	mailForm     = "smtp://USER:PASSWORD@HOST:587?to=ADDRESS"
	allForms     = ntfyForm + ", " + telegramForm + ", " + mailForm + " or https://HOST/PATH"
)

// matches compiles its pattern on each call: parsing is rare, and an unused feature keeps no memory.
func matches(pattern, s string) bool { return regexp.MustCompile(pattern).MatchString(s) }

// Parse accepts a URL as the service shows it, or as Shoutrrr spells it.
func Parse(text string, heartbeat bool) (Target, error) {
	if len(text) > MaxURL {
		return Target{}, fmt.Errorf("the URL has %d bytes, and the limit is %d", len(text), MaxURL)
	}
	text = strings.Trim(text, " \t\r\n\u00a0\ufeff\"'`<>“”‘’")
	if strings.ContainsFunc(text, sanitize.Unprintable) {
		return Target{}, errors.New("the URL contains a line break or an invisible character: paste it as one line")
	}
	scheme, rest, found := strings.Cut(text, "://")
	if !found {
		if !matches(`^[\w-]+(\.[\w-]+)*\.[A-Za-z]+/`, text) {
			return Target{}, errors.New("the URL has no scheme: use " + allForms)
		}
		scheme, rest = "https", text
	}
	scheme = strings.ToLower(scheme)
	if heartbeat && scheme != "http" && scheme != "https" {
		return Target{}, errors.New("a heartbeat needs an http:// or https:// URL: copy the ping URL from your monitoring service")
	}
	switch scheme {
	case "smtp", "smtps":
		return parseMail(scheme, rest)
	case "telegram", "tgram":
		return parseTelegram(rest)
	case "ntfy", "ntfys", "ntfy+https", "ntfy+http", "http", "https":
		return parseHTTP(scheme, rest, heartbeat)
	}
	return Target{}, errors.New("the URL's scheme is not supported: use " + allForms)
}

func parseURL(scheme, rest string) (*url.URL, error) {
	u, err := url.Parse(scheme + "://" + strings.ReplaceAll(rest, " ", "%20"))
	if err != nil || u.Hostname() == "" || !matches(`^([\pL\pN_.-]{1,253}|\[[\w:.%]+\])(:\d+)?$`, u.Host) {
		return nil, errors.New("the URL is malformed: check its host and port, and write / ? # % in a password as %2F %3F %23 %25")
	}
	if port, err := strconv.ParseUint(cmp.Or(u.Port(), "1"), 10, 16); err != nil || port == 0 {
		return nil, errors.New("the URL's port is invalid: use 1 to 65535")
	}
	u.Host = strings.ToLower(u.Host)
	u.Fragment = ""
	return u, nil
}

// unescape leaves a text alone that is not percent-encoded. A plus stays, as in a mail address.
func unescape(s string) string {
	if plain, err := url.PathUnescape(s); err == nil {
		return plain
	}
	return s
}

// option returns the values that a query has for any of names, with commas between them.
func option(query string, names ...string) string {
	var values []string
	for pair := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(pair, "=")
		if slices.Contains(names, strings.ToLower(name)) {
			values = append(values, strings.TrimSpace(unescape(value)))
		}
	}
	return strings.Join(values, ",")
}

func parseHTTP(scheme, rest string, heartbeat bool) (Target, error) {
	u, err := parseURL(scheme, rest)
	if err != nil {
		return Target{}, err
	}
	t := Target{Kind: Webhook, Host: u.Host, user: u.User.Username()}
	t.password, _ = u.User.Password()
	u.User = nil
	t.endpoint = u.String()
	label, _, _ := strings.Cut(u.Hostname(), ".")
	switch {
	case heartbeat:
		t.Kind = Heartbeat
	case strings.HasPrefix(scheme, "ntfy"), label == "ntfy":
		return asNtfy(t, u)
	case u.Host == telegramHost, matches(`^/bot\d+:`, u.Path):
		token, _, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
		return newTelegram(scheme, u.Host, token, "", u.RawQuery)
	case u.Host == "t.me":
		return Target{}, errors.New("a t.me link cannot receive messages: use " + telegramForm)
	}
	return t, nil
}

func asNtfy(t Target, u *url.URL) (Target, error) {
	base, topic := path.Split(strings.TrimRight(u.Path, "/"))
	if !matches(`^[\w-]{1,64}$`, topic) {
		return Target{}, errors.New("the ntfy URL needs a server and a topic of at most 64 letters, digits, - and _: use " + ntfyForm)
	}
	endpoint := url.URL{Scheme: "https", Host: u.Host, Path: base}
	if strings.HasSuffix(u.Scheme, "http") || strings.EqualFold(option(u.RawQuery, "scheme"), "http") || matches(`(?i)^(yes|true|1)$`, option(u.RawQuery, "disabletls")) {
		endpoint.Scheme = "http"
	}
	if auth := option(u.RawQuery, "auth"); auth != "" {
		endpoint.RawQuery = "auth=" + url.QueryEscape(auth)
	}
	if t.password == "" { // ntfy takes an access token as the password of no user
		t.user, t.password = "", cmp.Or(t.user, option(u.RawQuery, "token"))
	}
	t.Kind = Ntfy
	t.endpoint = endpoint.String()
	t.to = topic
	return t, nil
}

const telegramHost = "api.telegram.org"

// parseTelegram parses TOKEN@telegram?chats=CHAT and TOKEN/CHAT. The colon in a token would look like that of a port.
func parseTelegram(rest string) (Target, error) {
	rest, query, _ := strings.Cut(rest, "?")
	authority, chat, _ := strings.Cut(rest, "/")
	token, host, _ := strings.Cut(authority, "@")
	if !slices.Contains([]string{"", "telegram", telegramHost}, strings.ToLower(host)) {
		return Target{}, errors.New("a telegram:// URL cannot name a server: use " + telegramForm + ", or https://HOST/botBOT_TOKEN/sendMessage?chat_id=CHAT_ID")
	}
	return newTelegram("https", telegramHost, unescape(token), strings.Trim(chat, "/"), query)
}

func newTelegram(scheme, host, token, chat, query string) (Target, error) {
	token = strings.TrimPrefix(token, "bot")
	if !matches(`^\d+:[\w-]+$`, token) {
		return Target{}, errors.New("the Telegram URL lacks a bot token such as 123456:ABC-DEF, which @BotFather issues: use " + telegramForm)
	}
	chat = cmp.Or(chat, option(query, "chats", "chat", "chat_id", "channels"))
	if thread := option(query, "message_thread_id"); thread != "" {
		chat += ":" + thread
	}
	if !matches(`^(-?\d+|@\w+)(:\d{1,9})?$`, chat) {
		return Target{}, errors.New("the Telegram URL needs one chat, as a number or @channel: use " + telegramForm + ", once for each chat")
	}
	chat, thread, _ := strings.Cut(chat, ":")
	t := Target{Kind: Telegram, Host: host, endpoint: scheme + "://" + host + "/bot" + token + "/sendMessage", to: chat}
	t.thread, _ = strconv.Atoi(thread) // 0 without one
	return t, nil
}

// parseMail splits the URL itself: user names contain @, and people paste passwords without escaping them.
func parseMail(scheme, rest string) (Target, error) {
	query := ""
	if i := strings.LastIndex(rest, "?"); i >= 0 && matches(`^\?\w+=`, rest[i:]) {
		rest, query = rest[:i], rest[i+1:]
	}
	t := Target{Kind: Mail}
	if i := strings.LastIndex(rest, "@"); i >= 0 {
		user, password, _ := strings.Cut(rest[:i], ":")
		t.user, t.password = unescape(user), unescape(password)
		rest = rest[i+1:]
	}
	u, err := parseURL(scheme, rest)
	if err != nil {
		return Target{}, err
	}
	port := "25"
	switch encryption := strings.ToLower(option(query, "encryption")); {
	case scheme == "smtps", u.Port() == "465", encryption == "implicittls":
		t.security, port = implicitTLS, "465"
	case encryption == "none", matches(`(?i)^(no|false|off|0)$`, option(query, "starttls", "usestarttls")):
		t.security = noTLS
	case t.user != "", encryption == "explicittls", matches(`(?i)^(yes|true|1)$`, option(query, "requirestarttls")):
		t.security, port = requiredSTARTTLS, "587"
	}
	if t.user != "" && t.security == noTLS {
		return Target{}, errors.New("a mail password is never sent without TLS: remove either the login or the option that turns TLS off")
	}
	if (t.user == "") != (t.password == "") {
		return Target{}, errors.New("the mail URL needs both a user and a password, or neither: use " + mailForm)
	}
	t.Host = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port))
	own := ""
	if isAddress(t.user) {
		own = t.user
	}
	to := strings.FieldsFunc(cmp.Or(option(query, "to", "toaddresses"), own), func(r rune) bool { return strings.ContainsRune(",; ", r) })
	if len(to) == 0 {
		return Target{}, errors.New("the mail URL names no recipient: use '" + mailForm + "', with the quotes")
	}
	t.to = strings.Join(to, ",")
	t.from = cmp.Or(option(query, "from", "fromaddress"), own, to[0])
	if slices.ContainsFunc(append(to, t.from), func(a string) bool { return !isAddress(a) }) {
		return Target{}, errors.New("the mail URL has an invalid address in to= or from=: write it as name@example.org")
	}
	return t, nil
}

func isAddress(s string) bool { return matches(`^[\w.+'=%-]+@[\w.-]+$`, s) }
