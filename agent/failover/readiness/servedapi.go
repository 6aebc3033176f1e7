package readiness

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
)

// inspectAPI inspects what the API server on this master tells its clients. It adds the version and the
// digest of the certificate to facts.
func (c *Checker) inspectAPI(ctx context.Context, facts *controlplane.Facts) (out []controlplane.Obstacle) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	api := c.host.API
	kind := c.cluster.Config.Candidate.ControlPlane.Kind
	if version, err := api.Version(ctx); err == nil {
		facts.Running = version
	} else {
		c.log.Debug("the API does not tell its version", "err", err)
	}
	vip := c.cluster.VIP()
	if vip.IsValid() && traits(kind).Pods {
		out = append(out, c.inspectEndpoint(ctx)...)
	} else if vip.IsValid() {
		at, err := api.Advertised(ctx)
		if err == nil && len(at) > 0 && !slices.Equal(at, []netip.Addr{vip}) {
			out = append(out, controlplane.Obstacle{What: fmt.Sprintf("the API server advertises %s and not the virtual IP %s: what runs in the cluster would look for the API on a host that is lost", joinAddrs(at), vip),
				Do: "on every candidate " + traits(kind).Advise("advertise-address", vip.String())})
		}
	}
	// An API that does not answer is found by mastership, which watches it.
	if chain, err := api.Served(ctx); err == nil && len(chain) > 0 {
		sum := sha256.Sum256(chain[0].Raw)
		facts.Served = hex.EncodeToString(sum[:])
		out = append(out, judgeServedCert(chain[0], c.apiNames(), kind, time.Now())...)
	}
	return out
}

func joinAddrs(l []netip.Addr) string {
	var s []string
	for _, a := range l {
		s = append(s, a.String())
	}
	return strings.Join(s, ", ")
}

// apiNames holds the names and addresses by which clients reach the API on this host.
type apiNames struct {
	vip netip.Addr // invalid = none
	api string     // the name by which the agent reaches its own API; "" = without TLS
	own netip.Addr // this host's address; invalid = not known
}

func (c *Checker) apiNames() apiNames {
	return apiNamesOf(c.cluster.Config.Candidate, *c.cluster.Addr.Load())
}

// apiNamesOf returns the names in the configuration; own is the address of this host.
func apiNamesOf(c *config.Candidate, own netip.Addr) apiNames {
	n := apiNames{own: own}
	if u, err := url.Parse(c.ControlPlane.API.URL); err == nil && u.Scheme == "https" {
		n.api = cmp.Or(c.ControlPlane.API.ServerName, u.Hostname())
	}
	if c.VIP != nil {
		n.vip = c.VIP.Address.Addr()
	}
	return n
}

// missingIn returns the names that a certificate lacks. Clients use the virtual IP, or the host's address
// if there is none. The agent uses the name in its configuration.
func (n apiNames) missingIn(c *x509.Certificate) []string {
	var out []string
	add := func(name string) {
		if name != "" && c.VerifyHostname(name) != nil && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	add(n.api)
	if n.vip.IsValid() {
		add(n.vip.String())
	} else if n.own.IsValid() {
		add(n.own.String())
	}
	return out
}

// judgeServedCert judges the certificate that the master shows to its clients.
func judgeServedCert(c *x509.Certificate, n apiNames, kind config.Kind, now time.Time) []controlplane.Obstacle {
	var out []controlplane.Obstacle
	if lack := n.missingIn(c); len(lack) > 0 {
		out = append(out, controlplane.Obstacle{What: fmt.Sprintf("the certificate of the API does not name %v", lack), Do: adviseNames(kind, lack)})
	}
	if left := c.NotAfter.Sub(now); left < warnLeaf {
		out = append(out, controlplane.Obstacle{What: "the certificate of the API " + ends(c.NotAfter, now), Do: traits(kind).Renew})
	}
	return out
}

// ends tells when a certificate ends or ended.
func ends(at, now time.Time) string {
	if at.Before(now) {
		return "ended on " + at.Format(time.DateOnly)
	}
	return "ends on " + at.Format(time.DateOnly)
}

func traits(kind config.Kind) controlplane.Traits { return controlplane.KindOf(kind).Traits() }

func adviseNames(kind config.Kind, lack []string) string {
	if t := traits(kind); t.OneProgram {
		return "on every candidate " + t.Advise("tls-san", "["+strings.Join(lack, ", ")+"]") + "; then restart k3s on the master at a quiet moment"
	}
	if traits(kind).Pods {
		return "on the master: sudo relevo kubernetes endpoint move"
	}
	return "make one with these names on the master"
}
