package config

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/util/yamlread"
)

func interfaceName(p *string) binding {
	return parsed(p, "the name of a network interface", func(s string) (string, error) {
		// The kernel's own rule: at most 15 bytes, no slash, no space, no colon.
		if len(s) == 0 || len(s) > 15 || s == "." || s == ".." || strings.ContainsAny(s, "/: \t") {
			return "", fmt.Errorf("%s is not the name of a network interface, such as eth0 or wlan0; address labels (eth0:1) and long alternative names are not supported", yamlread.Quote(s))
		}
		return s, nil
	})
}

func addr(p *netip.Addr) binding {
	return parsed(p, "an IP address", func(s string) (netip.Addr, error) {
		a, err := netip.ParseAddr(strings.TrimSpace(s))
		switch {
		case s == "":
			return netip.Addr{}, nil
		case err != nil:
			return a, fmt.Errorf("%s is not an IP address, such as 192.168.1.10%s", yamlread.Quote(s), addressSlip(s))
		case a.IsUnspecified() || a.IsMulticast():
			return a, fmt.Errorf("%s is not the address of one host", yamlread.Quote(s))
		}
		return a.Unmap(), nil
	})
}

// TiebreakerGateway is the tiebreaker that stands for the gateway of the agent's interface.
const TiebreakerGateway = "gateway"

func tiebreaker(p *string) binding {
	return parsed(p, TiebreakerGateway+" or an IPv4 address", func(s string) (string, error) {
		s = strings.ToLower(strings.TrimSpace(s))
		if a, err := netip.ParseAddr(s); s != TiebreakerGateway && (err != nil || !a.Is4() || (!a.IsGlobalUnicast() && !a.IsLinkLocalUnicast())) {
			return "", fmt.Errorf("%s is neither %s nor the IPv4 address of a device on the LAN, such as 192.168.1.1%s", yamlread.Quote(s), TiebreakerGateway, addressSlip(s))
		}
		return s, nil
	})
}

func checkHost(h string) error {
	if _, err := netip.ParseAddr(h); err == nil {
		return nil
	}
	ok := len(h) > 0 && len(h) <= 253
	for label := range strings.SplitSeq(strings.TrimSuffix(h, "."), ".") {
		ok = ok && len(label) > 0 && len(label) <= 63 && label[0] != '-' && label[len(label)-1] != '-'
		for _, c := range label {
			ok = ok && (c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '-' || c == '_')
		}
	}
	if !ok || addressSlip(h) != "" {
		return fmt.Errorf("%s is not a host name or IP address%s", yamlread.Quote(h), addressSlip(h))
	}
	return nil
}

// hostPort accepts host, host:port, IPv6 and [IPv6]:port. finish adds a missing port, which is
// "" until then.
func hostPort(s string) (string, error) {
	if checkHost(s) == nil {
		return net.JoinHostPort(s, ""), nil
	}
	if bracketed, err := netip.ParseAddrPort(s + ":0"); err == nil {
		return net.JoinHostPort(bracketed.Addr().String(), ""), nil
	}
	if strings.Contains(s, "/") {
		return "", fmt.Errorf("%s is not a host to join: URLs, networks and Serf's name/host are not supported; write host or host:port", yamlread.Quote(s))
	}
	h, port, err := net.SplitHostPort(s)
	if err != nil || checkHost(h) != nil {
		return "", fmt.Errorf("%s is not a host to join: host, host:port or [IPv6]:port is needed%s", yamlread.Quote(s), addressSlip(cmp.Or(h, s)))
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 || strconv.Itoa(n) != port {
		return "", fmt.Errorf("%s: port %q is out of range: 1 to 65535 are allowed", yamlread.Quote(s), port)
	}
	return s, nil
}

// expandListen replaces the short forms :port and localhost:port, which most servers accept.
func expandListen(s string) string {
	host, port, err := net.SplitHostPort(s)
	switch {
	case err == nil && host == "":
		return "0.0.0.0:" + port
	case err == nil && host == "localhost":
		return "127.0.0.1:" + port
	}
	return s
}

func listen(p *string) binding {
	return parsed(p, "an address such as 127.0.0.1:7948", func(s string) (string, error) {
		ap, err := netip.ParseAddrPort(expandListen(s))
		if err != nil {
			return "", fmt.Errorf(`%s is not an address to listen on: names are not supported, and ip:port is needed, such as 127.0.0.1:7948 or 0.0.0.0:7948; "" = off%s`, yamlread.Quote(s), addressSlip(s))
		}
		if ap.Port() == 0 || ap.Addr().IsMulticast() {
			return "", fmt.Errorf("%s is not an address to listen on: a port from 1 to 65535 on an address of this host is needed", yamlread.Quote(s))
		}
		return ap.String(), nil
	})
}

func apiURL(p *string) binding {
	return parsed(p, "a URL such as https://127.0.0.1:6443", func(s string) (string, error) {
		if strings.HasPrefix(s, "unix") || strings.Contains(s, ",") {
			return "", fmt.Errorf("%s: unix sockets and lists of endpoints are not supported: write one URL, such as https://127.0.0.1:6443", yamlread.Quote(s))
		}
		if !strings.Contains(s, "://") {
			return "", fmt.Errorf("%s is not a URL, such as https://127.0.0.1:6443: an address without a scheme is not supported", yamlread.Quote(s))
		}
		u, err := url.Parse(s)
		if err != nil || u.Hostname() == "" || checkHost(u.Hostname()) != nil || len(s) > 1024 {
			return "", fmt.Errorf("%s is not a URL, such as https://127.0.0.1:6443", yamlread.Quote(s))
		}
		if port := u.Port(); port != "" {
			if v, err := strconv.Atoi(port); err != nil || v < 1 || v > 65535 {
				return "", fmt.Errorf("%s: port %s is out of range: 1 to 65535 are allowed", yamlread.Quote(s), yamlread.Quote(port))
			}
		}
		switch {
		case u.Scheme != "https" && !(u.Scheme == "http" && isLoopback(u.Hostname())):
			return "", fmt.Errorf("%s: https is needed (http is allowed on loopback only): the agent sends credentials there", yamlread.Quote(s))
		case u.User != nil || u.RawQuery != "" || u.Fragment != "" || strings.Trim(u.Path, "/") != "":
			return "", fmt.Errorf("%s: a user, path or query is not supported: only scheme, host and port are allowed, such as https://127.0.0.1:6443", yamlread.Quote(s))
		}
		return strings.TrimRight(s, "/"), nil
	})
}

func vipAddress(p *netip.Prefix) binding {
	const want = "an IPv4 address with its prefix length, such as 192.168.1.100/24"
	return parsed(p, want, func(s string) (netip.Prefix, error) {
		pre, err := netip.ParsePrefix(strings.ReplaceAll(s, " ", ""))
		if pre.Addr().Is6() {
			return netip.Prefix{}, fmt.Errorf("%s: %s is needed; IPv6 is not supported", yamlread.Quote(s), want)
		}
		if err != nil {
			return netip.Prefix{}, fmt.Errorf("%s: %s is needed%s", yamlread.Quote(s), want, addressSlip(s))
		}
		a := pre.Addr()
		if a.IsUnspecified() || a.IsMulticast() || a.IsLoopback() || a == netip.AddrFrom4([4]byte{255, 255, 255, 255}) || pre.Bits() < 8 {
			return netip.Prefix{}, fmt.Errorf("%s cannot be the address of a host on a LAN: %s is needed", yamlread.Quote(s), want)
		}
		if pre.Bits() <= 30 && (a == pre.Masked().Addr() || a == broadcast(pre)) {
			return netip.Prefix{}, fmt.Errorf("%s is the network itself or its broadcast address: %s is needed", yamlread.Quote(s), want)
		}
		return pre, nil
	})
}

func broadcast(p netip.Prefix) netip.Addr {
	b := p.Masked().Addr().As4()
	for i := p.Bits(); i < 32; i++ {
		b[i/8] |= 1 << (7 - i%8)
	}
	return netip.AddrFrom4(b)
}

// addressSlip returns what is wrong with a text that is meant as an IPv4 address, to be appended to
// a message; "" = it is none, or nothing is known to be wrong.
func addressSlip(s string) string {
	s, length, _ := strings.Cut(strings.ReplaceAll(s, " ", ""), "/")
	s, _, _ = strings.Cut(s, ":")
	if strings.Trim(s, "0123456789.,") != "" || !strings.ContainsAny(s, ".,") {
		return ""
	}
	parts := strings.Split(s, ".")
	if strings.Contains(s, ",") {
		return ": write points, and not commas"
	}
	if len(parts) != 4 {
		return fmt.Sprintf(": it has %d numbers, and 4 are needed", len(parts))
	}
	for _, part := range parts {
		n, err := strconv.Atoi(part)
		switch {
		case part == "":
			return ": a number is missing between its points"
		case err != nil || n > 255:
			return fmt.Sprintf(": %s is too large, and 0 to 255 are possible", part)
		case strconv.Itoa(n) != part:
			return fmt.Sprintf(": write %d, and not %s", n, part)
		}
	}
	if mask, err := netip.ParseAddr(length); err == nil && mask.Is4() {
		b := mask.As4()
		if ones, bits := net.IPMask(b[:]).Size(); bits > 0 {
			return fmt.Sprintf(": write /%d, and not /%s", ones, length)
		}
	}
	return ""
}
