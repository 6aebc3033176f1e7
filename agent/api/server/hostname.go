package server

import (
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// privateDomains are not delegated in the public DNS, so no web site can have a name in them.
var privateDomains = []string{"local", "home.arpa", "internal", "lan", "home", "localdomain"}

// isOwnHost reports whether the Host header of a request names this host. etc is /etc, which is read on demand because
// DHCP changes it. DNS is not consulted: a name that is used for rebinding resolves to this host, too.
func isOwnHost(header, node, hostname string, etc fs.FS) bool {
	name := header
	if host, _, err := net.SplitHostPort(header); err == nil {
		name = host
	}
	name = strings.TrimSuffix(strings.TrimPrefix(name, "["), "]")
	if _, err := netip.ParseAddr(name); err == nil {
		return true
	}
	name = canonicalName(name)
	if name == "localhost" {
		return true
	}

	label, domain, qualified := strings.Cut(name, ".")
	ownLabel, ownDomain, _ := strings.Cut(canonicalName(hostname), ".")
	if label == "" || label != node && label != ownLabel {
		return false
	}
	if domain == "" {
		return !qualified
	}
	return domain == ownDomain || slices.Contains(privateDomains, domain) ||
		listsName(etc, "resolv.conf", domain, "search", "domain") || listsName(etc, "hosts", name)
}

func canonicalName(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

// listsName reports whether a line of the file has name after its first word. If keywords are given, that word must be one of them.
func listsName(etc fs.FS, file, name string, keywords ...string) bool {
	text, err := fs.ReadFile(etc, file)
	if err != nil {
		return false
	}
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) == 0 || len(keywords) > 0 && !slices.Contains(keywords, words[0]) {
			continue
		}
		for _, word := range words[1:] {
			if canonicalName(word) == name {
				return true
			}
		}
	}
	return false
}
