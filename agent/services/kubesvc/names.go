package kubesvc

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/avahi"
)

// unknownType is announced for a port whose protocol is not known.
const unknownType = "_kube-service._tcp"

// reserved holds the types by which agents find each other and people find the API. A Service
// that had one of them could send both elsewhere.
var reserved = map[string]bool{"_relevo._tcp": true, "_kubernetes._tcp": true, "_relevo-init._tcp": true}

// byNumber gives the service type of well-known port numbers.
var byNumber = map[int]string{
	22: "ssh", 25: "smtp", 53: "domain", 80: "http", 123: "ntp", 143: "imap", 389: "ldap", 443: "https", 445: "smb", 554: "rtsp",
	631: "ipp", 873: "rsync", 1883: "mqtt", 2049: "nfs", 3000: "http", 3306: "mysql", 3389: "rdp", 5000: "http", 5432: "postgresql", 5900: "rfb",
	8000: "http", 8080: "http", 8081: "http", 8096: "http", 8123: "home-assistant", 8443: "https", 8888: "http", 9000: "http", 9090: "http",
}

// byWord gives the service type of names that people and charts use for ports.
var byWord = map[string]string{
	"web": "http", "webui": "http", "ui": "http", "http2": "http", "http-web": "http", "h2c": "http", "ws": "http", "http-alt": "http", "dashboard": "http",
	"wss": "https", "websecure": "https", "tls": "https", "https-web": "https", "dns": "domain", "dns-tcp": "domain", "postgres": "postgresql", "psql": "postgresql",
	"vnc": "rfb", "metrics": "prometheus-http", "http-metrics": "prometheus-http", "prometheus": "prometheus-http",
}

// typeOf chooses the service type of a port: from an annotation, else from appProtocol, the
// port's name or its number. The complaint is about an annotation that cannot be followed.
func (w *wishes) typeOf(sv *Service, p ServicePort) (typ, complaint string) {
	proto := "_" + strings.ToLower(p.Protocol)
	asked, one := w.types[p.key()], true
	if asked == "" {
		asked, one = w.typ, len(sv.Ports) == 1
	}
	if asked != "" {
		switch typ := wellFormed(asked, proto); {
		case reserved[strings.ToLower(typ)]:
			complaint = fmt.Sprintf("annotation type %s: by that relevo's agents find each other and the API; no Service may be announced as it", typ)
		case !avahi.ValidType(typ):
			complaint = fmt.Sprintf("annotation type %s: something like _http._tcp is allowed", avahi.Printable(asked, 63))
		case strings.HasSuffix(typ, "."+proto):
			return typ, ""
		case one: // a type for all ports only applies to those with its protocol
			complaint = fmt.Sprintf("annotation type %s: port %s speaks %s", avahi.Printable(asked, 63), p.key(), p.Protocol)
		}
	}
	app := strings.ToLower(p.App)
	if _, word, ok := strings.Cut(app, "/"); ok { // kubernetes.io/h2c
		app = word
	}
	words := []string{app, strings.ToLower(p.Name)}
	for _, word := range words {
		for _, try := range []string{word, first(word)} {
			if t := "_" + cmp.Or(byWord[try], try) + "." + proto; try != "" && avahi.KnownType(t) && !reserved[t] {
				return withTLS(t, words), complaint
			}
		}
	}
	if t := byNumber[p.Port]; t != "" {
		if t = "_" + t + "." + proto; p.Protocol == "TCP" || avahi.KnownType(t) {
			return withTLS(t, words), complaint
		}
	}
	for _, word := range words {
		if slices.Contains(strings.Split(word, "-"), "https") && p.Protocol == "TCP" { // admin-https
			return httpsType, complaint
		}
		if t := "_" + word + "." + proto; len(word) <= maxWord && avahi.ValidType(t) && !reserved[t] {
			return t, complaint
		}
	}
	return strings.TrimSuffix(unknownType, "._tcp") + "." + proto, complaint
}

const (
	httpType  = "_http._tcp"
	httpsType = "_https._tcp"
	maxWord   = 15 // letters of a type that nobody asked for; RFC 6763, 7
)

// withTLS returns the type of a secure web page if the type is that of a plain one, but a word of the
// port says otherwise, as http-tls. A browser that begins without TLS there gets an error.
func withTLS(typ string, words []string) string {
	secure := func(part string) bool {
		return slices.Contains([]string{"https", "secure", "ssl", "tls", "websecure"}, part)
	}
	if typ == httpType && slices.ContainsFunc(words, func(w string) bool { return slices.ContainsFunc(strings.Split(w, "-"), secure) }) {
		return httpsType
	}
	return typ
}

// first returns the part before the first hyphen: http of http-admin.
func first(s string) string {
	s, _, _ = strings.Cut(s, "-")
	return s
}

// wellFormed makes _http._tcp of what people write: http, _http, _http._tcp.local.
func wellFormed(t, proto string) string {
	t = avahi.WithoutLocal(strings.TrimSpace(t))
	if !strings.Contains(t, ".") {
		t = "_" + strings.TrimPrefix(t, "_") + "." + proto
	}
	return t
}

// nameOf returns the instance name that is wanted for a port.
func (w *wishes) nameOf(sv *Service, p ServicePort) string {
	return cmp.Or(w.names[p.key()], w.name, sv.Name)
}

// cleanName makes a name fit for a DNS label: without control characters, at most 63 bytes.
func cleanName(s string) string {
	s = sanitize.Line(strings.ToValidUTF8(s, ""), len(s))
	return avahi.Cut(strings.Join(strings.Fields(s), " "), avahi.MaxName)
}

// tellApart adds the port's name to offers of one Service that would else have the same name.
func tellApart(ports []wantedPort) {
	count := map[string]int{}
	for _, p := range ports {
		count[p.identity()]++
	}
	for i := range ports {
		if p := &ports[i]; count[p.identity()] > 1 {
			p.offer.Name = withSuffix(p.offer.Name, " "+p.port.key())
		}
	}
}

// identity returns what must be unique among all offers.
func (p *wantedPort) identity() string { return strings.ToLower(p.offer.Name) + "\x00" + p.offer.Type }

// giveNames leaves a contested name to the first port, and adds the namespace to the others'.
func giveNames(ports []wantedPort) {
	taken := map[string]bool{}
	for i := range ports {
		p := &ports[i]
		own := p.offer.Name
		for n := 0; taken[p.identity()]; n++ {
			switch n {
			case 0:
				p.offer.Name = withSuffix(own, " ("+p.namespace+")")
			case 1:
				p.offer.Name = withSuffix(own, " ("+p.key()+")")
			default:
				p.offer.Name = withSuffix(own, " ("+p.offer.ID+strings.Repeat("'", n-2)+")")
			}
		}
		taken[p.identity()] = true
	}
}

// maxSuffix limits a suffix so that there is room for a name before it.
const maxSuffix = 36

// withSuffix cuts a name so that the suffix has room. It replaces a suffix that is itself too
// long by its hash.
func withSuffix(name, suffix string) string {
	if len(suffix) > maxSuffix {
		h := fnv.New32a()
		h.Write([]byte(suffix))
		suffix = " (" + strconv.FormatUint(uint64(h.Sum32()), 36) + ")"
	}
	return avahi.Cut(name, avahi.MaxName-len(suffix)) + suffix
}

// label makes a host label of a name: any character but letters, digits and hyphens becomes a
// hyphen.
func label(s string) string {
	s = strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z', r >= '0' && r <= '9', r == '-':
			return r
		case r >= 'A' && r <= 'Z':
			return r + 'a' - 'A'
		}
		return '-'
	}, s)
	return strings.Trim(s[:min(len(s), avahi.MaxName)], "-")
}
