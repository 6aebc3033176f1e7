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
	Discord   Kind = "discord"
	Slack     Kind = "slack"
	Chat      Kind = "chat" // Mattermost, Rocket.Chat, Google Chat
	Gotify    Kind = "gotify"
	Pushover  Kind = "pushover"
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
	from           string // a mail address, or the name of a bot
	token          string // that goes into the body
	priority       string // a number; "" = by severity
	extra, header  string // further fields of the body, and headers, encoded as a query
	security       mailSecurity
}

// String describes the target without its secrets.
func (t Target) String() string { return string(t.Kind) + " at " + t.Host }

const (
	ntfyForm     = "ntfy://HOST/TOPIC"
	telegramForm = "telegram://BOT_TOKEN@telegram?chats=CHAT_ID"
	mailForm     = "smtp://USER:PASSWORD@HOST:587?to=ADDRESS"
	allForms     = ntfyForm + ", " + telegramForm + ", " + mailForm + ", or the https:// URL of a webhook"
)

// matches compiles its pattern on each call: parsing is rare, and an unused feature keeps no memory.
func matches(pattern, s string) bool { return regexp.MustCompile(pattern).MatchString(s) }

// Parse accepts a URL as the service shows it, or as Shoutrrr or Apprise spell it.
func Parse(text string, heartbeat bool) (Target, error) { return parse(text, heartbeat, new(options)) }

// Ignored names the parts of a URL that have no effect. They are no error, since earlier releases have stored such URLs.
func Ignored(text string, heartbeat bool) []string {
	var o options
	_, _ = parse(text, heartbeat, &o) // Parse reports it
	return o.ignored()
}

// AsNtfy returns the URL that makes an ntfy target of a topic's web address.
func AsNtfy(text string) string {
	if text = trimURL(text); !strings.Contains(text, "://") {
		return "ntfy://" + text
	}
	return "ntfy+" + text
}

func trimURL(text string) string { return strings.Trim(text, " \t\r\n\u00a0\ufeff\"'`<>“”‘’") }

func parse(text string, heartbeat bool, o *options) (Target, error) {
	if len(text) > MaxURL {
		return Target{}, fmt.Errorf("the URL has %d bytes, and the limit is %d", len(text), MaxURL)
	}
	text = trimURL(text)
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
	case "smtp", "smtps", "mailto", "mailtos":
		return parseMail(scheme, rest, o)
	case "telegram", "tgram":
		return parseTelegram(rest, o)
	case "discord":
		return parseDiscord(rest, o)
	case "slack":
		return parseSlack(rest, o)
	case "pushover", "pover":
		return parsePushover(scheme, rest, o)
	case "gchat":
		return parseGoogleChat(rest, o)
	case "googlechat", "hangouts":
		return parseHTTP("https", rest, false, o)
	case "http", "https", "ntfy", "ntfys", "ntfy+https", "ntfy+http", "gotify", "gotifys", "gotify+https", "gotify+http",
		"mattermost", "mmost", "mmosts", "generic", "generic+https", "generic+http", "json", "jsons":
		return parseHTTP(scheme, rest, heartbeat, o)
	}
	return Target{}, errors.New("the URL's scheme is not supported: use " + allForms)
}

func parseURL(scheme, rest string, o *options) (*url.URL, error) {
	u, err := url.Parse(scheme + "://" + strings.ReplaceAll(rest, " ", "%20"))
	if err != nil || u.Hostname() == "" || !matches(`^([\pL\pN_.-]{1,253}|\[[\w:.%]+\])(:\d+)?$`, u.Host) {
		return nil, errors.New("the URL is malformed: check its host and port, and write / ? # % in a password as %2F %3F %23 %25")
	}
	if port, err := strconv.ParseUint(cmp.Or(u.Port(), "1"), 10, 16); err != nil || port == 0 {
		return nil, errors.New("the URL's port is invalid: use 1 to 65535")
	}
	o.host, u.Host = u.Host, strings.ToLower(u.Host)
	o.noteIgnored(u.Fragment != "", "the text after #")
	o.add(u.RawQuery)
	u.Fragment = ""
	return u, nil
}

func parseHTTP(scheme, rest string, heartbeat bool, o *options) (Target, error) {
	u, err := parseURL(scheme, rest, o)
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
	case strings.HasPrefix(scheme, "generic"), strings.HasPrefix(scheme, "json"):
		return asGeneric(t, u, o), nil
	case strings.HasPrefix(scheme, "mattermost"), strings.HasPrefix(scheme, "mmost"):
		return asMattermost(t, u, o)
	case strings.HasPrefix(scheme, "gotify"), strings.HasSuffix(u.Path, "/message") && matches(`^(A[\w.-]{14}|gtfya\.[\w.-]+)$`, u.Query().Get("token")):
		return asGotify(t, u, o)
	case strings.HasPrefix(scheme, "ntfy"), label == "ntfy":
		return asNtfy(t, u, o)
	case u.Host == telegramHost, matches(`^/bot\d+:`, u.Path):
		token, _, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
		o.noteIgnored(t.user+t.password != "", "the login")
		return newTelegram(scheme, u.Host, token, "", o)
	case u.Host == "t.me":
		return Target{}, errors.New("a t.me link cannot receive messages: use " + telegramForm)
	case u.Host == pushoverHost:
		return newPushover(o.take("user"), o.take("token"), "", o)
	default:
		t.Kind = cmp.Or(chatKind(u), Webhook)
	}
	o.takeRest() // the endpoint has them
	return t, nil
}

const ntfyCloud = "ntfy.sh"

func asNtfy(t Target, u *url.URL, o *options) (Target, error) {
	base, topic := path.Split(strings.TrimRight(u.Path, "/"))
	if strings.EqualFold(o.take("mode"), "cloud") && topic == "" { // Apprise has the topic in the place of the host
		base, topic, t.Host = "/", o.host, ntfyCloud
	}
	if topic == "" {
		base, topic = "/", o.take("to")
	}
	// Without mode=cloud a forgotten topic would send the cluster's state to a public server.
	if !matches(`^[\w-]{1,64}$`, topic) {
		return Target{}, errors.New("the ntfy URL needs a server and a topic of at most 64 letters, digits, - and _: use " + ntfyForm +
			", or ntfy://" + ntfyCloud + "/TOPIC for the public server")
	}
	endpoint := url.URL{Scheme: httpScheme(u.Scheme, o), Host: t.Host, Path: base}
	if auth := o.take("auth"); !matches(`(?i)^(|token|basic)$`, auth) { // Apprise names the kind of login here
		endpoint.RawQuery = "auth=" + url.QueryEscape(auth)
	}
	if t.password == "" { // ntfy takes an access token as the password of no user
		t.user, t.password = "", cmp.Or(t.user, o.take("token"))
	}
	t.Kind = Ntfy
	t.endpoint = endpoint.String()
	t.to = topic
	t.priority = o.takePriority(1, 5, "min", "low", "default", "high", "max")
	t.extra = encodeFields("tags", o.take("tags"), "click", o.take("click"), "icon", o.take("icon", "avatar_url"), "email", o.take("email"))
	return t, nil
}

const telegramHost = "api.telegram.org"

// parseTelegram parses TOKEN@telegram?chats=CHAT and TOKEN/CHAT. The colon in a token would look like that of a port.
func parseTelegram(rest string, o *options) (Target, error) {
	rest, query, _ := strings.Cut(rest, "?")
	o.add(query)
	authority, chat, _ := strings.Cut(rest, "/")
	token, host, _ := strings.Cut(authority, "@")
	if !slices.Contains([]string{"", "telegram", telegramHost}, strings.ToLower(host)) {
		return Target{}, errors.New("a telegram:// URL cannot name a server: use " + telegramForm + ", or https://HOST/botBOT_TOKEN/sendMessage?chat_id=CHAT_ID")
	}
	return newTelegram("https", telegramHost, unescape(token), strings.Trim(chat, "/"), o)
}

func newTelegram(scheme, host, token, chat string, o *options) (Target, error) {
	token = strings.TrimPrefix(token, "bot")
	if !matches(`^\d+:[\w-]+$`, token) {
		return Target{}, errors.New("the Telegram URL lacks a bot token such as 123456:ABC-DEF, which @BotFather issues: use " + telegramForm)
	}
	if chat == "" {
		chat = o.take("chats", "chat", "chat_id", "channels", "to")
	}
	if thread := o.take("message_thread_id", "topic", "thread"); thread != "" && !strings.Contains(chat, ":") {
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

// providers has the mail servers that Apprise's users leave out.
var providers = map[string]string{"gmail.com": "smtp.gmail.com", "yahoo.com": "smtp.mail.yahoo.com", "fastmail.com": "smtp.fastmail.com"}

// parseMail splits the URL itself: user names contain @, and people paste passwords without escaping them.
func parseMail(scheme, rest string, o *options) (Target, error) {
	if i := strings.LastIndex(rest, "?"); i >= 0 && matches(`^\?\w+=`, rest[i:]) {
		o.add(rest[i+1:])
		rest = rest[:i]
	}
	t := Target{Kind: Mail}
	if i := strings.LastIndex(rest, "@"); i >= 0 {
		user, password, _ := strings.Cut(rest[:i], ":")
		t.user, t.password = unescape(user), unescape(password)
		rest = rest[i+1:]
	}
	u, err := parseURL(scheme, rest, o)
	if err != nil {
		return Target{}, err
	}
	server, own, listed := u.Hostname(), "", ""
	if strings.HasPrefix(scheme, "mailto") { // Apprise has the domain of the address in the place of the server
		t.user, t.password = cmp.Or(t.user, o.take("user")), cmp.Or(t.password, o.take("pass"))
		if own = t.user; own != "" && !isAddress(own) {
			own += "@" + server
		}
		if provider := providers[server]; provider != "" {
			server, t.user = provider, own
		}
		server, listed = cmp.Or(strings.ToLower(o.take("smtp")), server), strings.ReplaceAll(u.Path, "/", ",")
		if server != u.Hostname() && !matches(`^[\w.-]{1,253}$`, server) {
			return Target{}, errors.New("the mail URL has an invalid server in smtp=: write only its name")
		}
	} else {
		o.noteIgnored(strings.Trim(u.Path, "/") != "", "the path")
	}
	port := "25"
	off, required := o.isOff("starttls", "usestarttls"), o.isOn("requirestarttls")
	switch encryption := strings.ToLower(o.take("encryption", "mode")); {
	case scheme == "smtps", u.Port() == "465", encryption == "implicittls", encryption == "ssl":
		t.security, port = implicitTLS, "465"
	case encryption == "none", encryption == "insecure", off:
		t.security = noTLS
	case t.user != "", scheme == "mailtos", encryption == "explicittls", encryption == "starttls", required:
		t.security, port = requiredSTARTTLS, "587"
	}
	if t.user != "" && t.security == noTLS {
		return Target{}, errors.New("a mail password is never sent without TLS: remove either the login or the option that turns TLS off")
	}
	if (t.user == "") != (t.password == "") {
		return Target{}, errors.New("the mail URL needs both a user and a password, or neither: use " + mailForm)
	}
	t.Host = net.JoinHostPort(server, cmp.Or(u.Port(), port))
	if isAddress(t.user) {
		own = t.user
	}
	to := strings.FieldsFunc(cmp.Or(strings.Trim(listed+","+o.take("to", "toaddresses"), ","), own), func(r rune) bool { return strings.ContainsRune(",; ", r) })
	if len(to) == 0 {
		return Target{}, errors.New("the mail URL names no recipient: use '" + mailForm + "', with the quotes")
	}
	t.to = strings.Join(to, ",")
	t.from = cmp.Or(o.take("from", "fromaddress"), own, to[0])
	if slices.ContainsFunc(append(to, t.from), func(a string) bool { return !isAddress(a) }) {
		return Target{}, errors.New("the mail URL has an invalid address in to= or from=: write it as name@example.org")
	}
	return t, nil
}

func isAddress(s string) bool { return matches(`^[\w.+'=%-]+@[\w.-]+$`, s) }
