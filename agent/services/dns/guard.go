package dns

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash/maphash"
	"net/netip"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/time/rate"
)

// The sender of a UDP packet may be forged, so that the answer hits somebody else. An address that is not proved
// by TCP or by a cookie (RFC 7873) gets few and small answers. Beyond those it is told to use TCP, in a packet
// that is no larger than its question.
const (
	unprovedPerSecond = 20
	unprovedBurst     = 100
	provedSize        = 1232 // bytes that no network has to split
	cookieDigits      = 16   // of the client's part, in hex
)

// guard decides how much of an answer is sent.
type guard struct {
	secret []byte
	seed   maphash.Seed
	limits [256]*rate.Limiter // addresses share them, so forged ones cost no memory
}

func newGuard(secret []byte) *guard {
	g := &guard{secret: secret, seed: maphash.MakeSeed()}
	for i := range g.limits {
		g.limits[i] = rate.NewLimiter(unprovedPerSecond, unprovedBurst)
	}
	return g
}

// client is the sender of a question.
type client struct {
	addr    netip.Addr
	tcp     bool
	allowed bool
}

// reply returns what c gets for req. It calls answer only if that is needed.
func (g *guard) reply(req *dns.Msg, c client, now time.Time, answer func() *dns.Msg) *dns.Msg {
	opt := req.IsEdns0()
	bare := func(rcode int) *dns.Msg {
		m := new(dns.Msg).SetRcode(req, rcode)
		if opt != nil {
			m.SetEdns0(provedSize, opt.Do())
		}
		return m
	}
	if !c.allowed {
		return bare(dns.RcodeRefused)
	}
	if opt != nil && opt.Version() != 0 {
		return bare(dns.RcodeBadVers)
	}
	cookie, proved := g.cookie(opt, c.addr, now)
	if !c.tcp && !proved && !g.limits[maphash.Comparable(g.seed, c.addr)%uint64(len(g.limits))].AllowN(now, 1) {
		m := bare(dns.RcodeSuccess)
		m.Truncated = true
		return m
	}
	m := answer()
	if opt != nil {
		m.SetEdns0(provedSize, opt.Do())
	}
	if cookie != "" {
		m.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_COOKIE{Code: dns.EDNS0COOKIE, Cookie: cookie}}
	}
	switch {
	case c.tcp:
		m.Truncate(dns.MaxMsgSize)
	case proved:
		m.Truncate(min(provedSize, int(opt.UDPSize())))
	default:
		m.Truncate(dns.MinMsgSize)
	}
	m.Compress = true
	return m
}

// cookie returns the cookie for a client that has sent one, and whether it knew that already. It changes
// every hour.
func (g *guard) cookie(opt *dns.OPT, from netip.Addr, now time.Time) (cookie string, proved bool) {
	if opt == nil {
		return "", false
	}
	for _, o := range opt.Option {
		if c, ok := o.(*dns.EDNS0_COOKIE); ok && len(c.Cookie) >= cookieDigits {
			mac := hmac.New(sha256.New, g.secret)
			fmt.Fprintln(mac, c.Cookie[:cookieDigits], from, now.Unix()/3600)
			cookie = c.Cookie[:cookieDigits] + hex.EncodeToString(mac.Sum(nil)[:8])
			return cookie, hmac.Equal([]byte(cookie), []byte(c.Cookie))
		}
	}
	return "", false
}
