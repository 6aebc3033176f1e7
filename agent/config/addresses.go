package config

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/yamlread"
)

func interfaceName(p *string) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		s, ok := d.Text(n, path, "the name of a network interface")
		if !ok {
			return
		}
		// The kernel's own rule: at most 15 bytes, no slash, no space, no colon.
		if len(s) == 0 || len(s) > 15 || s == "." || s == ".." || strings.ContainsAny(s, "/: \t") {
			d.Fail(n, path, "%s is not the name of a network interface, such as eth0 or wlan0; address labels (eth0:1) and long alternative names are not supported", yamlread.Quote(s))
			return
		}
		*p = s
	}
}

func addr(p *netip.Addr) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		s, ok := d.Text(n, path, "an IP address")
		if !ok || s == "" {
			*p = netip.Addr{}
			return
		}
		a, err := netip.ParseAddr(strings.TrimSpace(s))
		switch {
		case err != nil:
			d.Fail(n, path, "%s is not an IP address, such as 192.168.1.10%s", yamlread.Quote(s), addressSlip(s))
		case a.IsUnspecified() || a.IsMulticast():
			d.Fail(n, path, "%s is not the address of one host", yamlread.Quote(s))
		default:
			*p = a.Unmap()
		}
	}
}

// TiebreakerGateway is the tiebreaker that stands for the gateway of the agent's interface.
const TiebreakerGateway = "gateway"

func tiebreaker(p *string) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		s, ok := d.Text(n, path, TiebreakerGateway+" or an IPv4 address")
		if !ok {
			return
		}
		s = strings.ToLower(strings.TrimSpace(s))
		if a, err := netip.ParseAddr(s); s != TiebreakerGateway && (err != nil || !a.Is4() || (!a.IsGlobalUnicast() && !a.IsLinkLocalUnicast())) {
			d.Fail(n, path, "%s is neither %s nor the IPv4 address of a device on the LAN, such as 192.168.1.1%s", yamlread.Quote(s), TiebreakerGateway, addressSlip(s))
			return
		}
		*p = s
	}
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

func listen(p *string) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		s, ok := d.Text(n, path, "an address such as 127.0.0.1:7948")
		if !ok {
			return
		}
		ap, err := netip.ParseAddrPort(expandListen(s))
		if err != nil {
			d.Fail(n, path, `%s is not an address to listen on: names are not supported, and ip:port is needed, such as 127.0.0.1:7948 or 0.0.0.0:7948; "" = off%s`, yamlread.Quote(s), addressSlip(s))
			return
		}
		if ap.Port() == 0 || ap.Addr().IsMulticast() {
			d.Fail(n, path, "%s is not an address to listen on: a port from 1 to 65535 on an address of this host is needed", yamlread.Quote(s))
			return
		}
		*p = ap.String()
	}
}

func apiURL(p *string) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		s, ok := d.Text(n, path, "a URL such as https://127.0.0.1:6443")
		if !ok {
			return
		}
		if strings.HasPrefix(s, "unix") || strings.Contains(s, ",") {
			d.Fail(n, path, "%s: unix sockets and lists of endpoints are not supported: write one URL, such as https://127.0.0.1:6443", yamlread.Quote(s))
			return
		}
		if !strings.Contains(s, "://") {
			d.Fail(n, path, "%s is not a URL, such as https://127.0.0.1:6443: an address without a scheme is not supported", yamlread.Quote(s))
			return
		}
		u, err := url.Parse(s)
		if err != nil || u.Hostname() == "" || checkHost(u.Hostname()) != nil || len(s) > 1024 {
			d.Fail(n, path, "%s is not a URL, such as https://127.0.0.1:6443", yamlread.Quote(s))
			return
		}
		if port := u.Port(); port != "" {
			if v, err := strconv.Atoi(port); err != nil || v < 1 || v > 65535 {
				d.Fail(n, path, "%s: port %s is out of range: 1 to 65535 are allowed", yamlread.Quote(s), yamlread.Quote(port))
				return
			}
		}
		switch {
		case u.Scheme != "https" && !(u.Scheme == "http" && isLoopback(u.Hostname())):
			d.Fail(n, path, "%s: https is needed (http is allowed on loopback only): the agent sends credentials there", yamlread.Quote(s))
		case u.User != nil || u.RawQuery != "" || u.Fragment != "" || strings.Trim(u.Path, "/") != "":
			d.Fail(n, path, "%s: a user, path or query is not supported: only scheme, host and port are allowed, such as https://127.0.0.1:6443", yamlread.Quote(s))
		default:
			*p = strings.TrimRight(s, "/")
		}
	}
}

func vipAddress(p *netip.Prefix) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		const want = "an IPv4 address with its prefix length, such as 192.168.1.100/24"
		s, ok := d.Text(n, path, want)
		if !ok {
			return
		}
		pre, err := netip.ParsePrefix(strings.ReplaceAll(s, " ", ""))
		if pre.Addr().Is6() {
			d.Fail(n, path, "%s: %s is needed; IPv6 is not supported", yamlread.Quote(s), want)
			return
		}
		if err != nil {
			d.Fail(n, path, "%s: %s is needed%s", yamlread.Quote(s), want, addressSlip(s))
			return
		}
		a := pre.Addr()
		if a.IsUnspecified() || a.IsMulticast() || a.IsLoopback() || a == netip.AddrFrom4([4]byte{255, 255, 255, 255}) || pre.Bits() < 8 {
			d.Fail(n, path, "%s cannot be the address of a host on a LAN: %s is needed", yamlread.Quote(s), want)
			return
		}
		if pre.Bits() <= 30 && (a == pre.Masked().Addr() || a == broadcast(pre)) {
			d.Fail(n, path, "%s is the network itself or its broadcast address: %s is needed", yamlread.Quote(s), want)
			return
		}
		*p = pre
	}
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
