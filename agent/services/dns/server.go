package dns

import (
	"context"
	"crypto/rand"
	"net"
	"net/netip"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/netutil"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"
)

// Limits for all clients together: the agent has a lease to keep.
const (
	maxPerSecond = 500 // questions, over UDP and over TCP each
	maxConns     = 32
	writeTimeout = 2 * time.Second
)

// Server answers DNS. Its functions are called for every question, from many goroutines.
type Server struct {
	Zone    func() *Zone
	Left    Left
	Allowed func(netip.Addr) bool
	Count   func(result string) // with one of Results
}

// Results lists what becomes of questions.
var Results = []string{"answered", "unknown", "refused", "truncated"}

func result(m *dns.Msg) string {
	switch {
	case m.Truncated:
		return "truncated"
	case m.Rcode == dns.RcodeSuccess:
		return "answered"
	case m.Rcode == dns.RcodeNameError:
		return "unknown"
	}
	return "refused"
}

// Serve answers on both sockets until ctx ends or one of them fails.
func (s Server) Serve(ctx context.Context, udp net.PacketConn, tcp net.Listener) error {
	guard := newGuard([]byte(rand.Text()))
	g, ctx := errgroup.WithContext(ctx)
	for _, srv := range []*dns.Server{{PacketConn: udp, UDPSize: provedSize}, {Listener: netutil.LimitListener(tcp, maxConns)}} {
		srv.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, req *dns.Msg) {
			from, _ := netip.ParseAddrPort(w.RemoteAddr().String()) // the zero address is never allowed
			addr := from.Addr().Unmap().WithZone("")
			m := guard.reply(req, client{addr, srv.Listener != nil, s.Allowed(addr)}, time.Now(), func() *dns.Msg { return s.Zone().Answer(req, addr, s.Left) })
			s.Count(result(m))
			if w.WriteMsg(m) != nil && srv.Listener != nil {
				w.Close()
			}
		})
		limit := rate.NewLimiter(maxPerSecond, maxPerSecond/5)
		srv.DecorateReader = func(r dns.Reader) dns.Reader { return pacedReader{r, limit} }
		srv.NotifyStartedFunc = func() {
			g.Go(func() error {
				<-ctx.Done()
				return srv.Shutdown()
			})
		}
		g.Go(srv.ActivateAndServe)
	}
	return g.Wait()
}

// pacedReader leaves a flood to the kernel, which drops it. The library would start a goroutine for each packet.
type pacedReader struct {
	dns.Reader
	limit *rate.Limiter
}

func (r pacedReader) ReadUDP(c *net.UDPConn, timeout time.Duration) ([]byte, *dns.SessionUDP, error) {
	time.Sleep(r.limit.Reserve().Delay())
	return r.Reader.ReadUDP(c, timeout)
}

// ReadTCP also limits the time for the answer, which the library does not.
func (r pacedReader) ReadTCP(c net.Conn, timeout time.Duration) ([]byte, error) {
	time.Sleep(r.limit.Reserve().Delay())
	c.SetWriteDeadline(time.Now().Add(timeout + writeTimeout))
	return r.Reader.ReadTCP(c, timeout)
}
