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

// inspectAPI inspects what the API server on this master shows to its clients. It adds the version and the
// digest of the certificate to facts.
func (c *Checker) inspectAPI(ctx context.Context, facts *controlplane.Facts) (obstacles []controlplane.Obstacle) {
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
		obstacles = append(obstacles, c.inspectEndpoint(ctx)...)
	} else if vip.IsValid() {
		advertised, err := api.Advertised(ctx)
		if err == nil && len(advertised) > 0 && !slices.Equal(advertised, []netip.Addr{vip}) {
			obstacles = append(obstacles, controlplane.Obstacle{
				What: fmt.Sprintf("the API server advertises %s and not the virtual IP %s: "+
					"what runs in the cluster would look for the API on a host that is lost", joinAddrs(advertised), vip),
				Do: "on every candidate " + traits(kind).Advise("advertise-address", vip.String()),
			})
		}
	}
	// An API that does not answer is found by mastership, which watches it.
	if chain, err := api.ServedCertificates(ctx); err == nil && len(chain) > 0 {
		sum := sha256.Sum256(chain[0].Raw)
		facts.Served = hex.EncodeToString(sum[:])
		obstacles = append(obstacles, judgeServedCert(chain[0], c.apiNames(), kind, time.Now())...)
	}
	return obstacles
}

func joinAddrs(addrs []netip.Addr) string {
	var texts []string
	for _, a := range addrs {
		texts = append(texts, a.String())
	}
	return strings.Join(texts, ", ")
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
	names := apiNames{own: own}
	if u, err := url.Parse(c.ControlPlane.API.URL); err == nil && u.Scheme == "https" {
		names.api = cmp.Or(c.ControlPlane.API.ServerName, u.Hostname())
	}
	if c.VIP != nil {
		names.vip = c.VIP.Address.Addr()
	}
	return names
}

// missingIn returns the names that a certificate lacks. Clients use the virtual IP, or the host's address
// if there is none. The agent uses the name in its configuration.
func (n apiNames) missingIn(cert *x509.Certificate) []string {
	var missing []string
	add := func(name string) {
		if name != "" && cert.VerifyHostname(name) != nil && !slices.Contains(missing, name) {
			missing = append(missing, name)
		}
	}
	add(n.api)
	if n.vip.IsValid() {
		add(n.vip.String())
	} else if n.own.IsValid() {
		add(n.own.String())
	}
	return missing
}

// judgeServedCert warns if the certificate that the master shows to its clients lacks a name, or expires soon.
func judgeServedCert(cert *x509.Certificate, names apiNames, kind config.Kind, now time.Time) []controlplane.Obstacle {
	var obstacles []controlplane.Obstacle
	if missing := names.missingIn(cert); len(missing) > 0 {
		obstacles = append(obstacles, controlplane.Obstacle{
			What: fmt.Sprintf("the certificate of the API does not name %v", missing),
			Do:   adviseNames(kind, missing),
		})
	}
	if left := cert.NotAfter.Sub(now); left < leafExpiryWarning {
		obstacles = append(obstacles, controlplane.Obstacle{
			What: "the certificate of the API " + describeExpiry(cert.NotAfter, now),
			Do:   traits(kind).Renew,
		})
	}
	return obstacles
}

// describeExpiry returns "ends on DATE", or "ended on DATE" for a certificate that has expired.
func describeExpiry(at, now time.Time) string {
	if at.Before(now) {
		return "ended on " + at.Format(time.DateOnly)
	}
	return "ends on " + at.Format(time.DateOnly)
}

func traits(kind config.Kind) controlplane.Traits { return controlplane.KindOf(kind).Traits() }

// adviseNames returns how to get the missing names into the API's certificate, for a kind of control plane.
func adviseNames(kind config.Kind, missing []string) string {
	if t := traits(kind); t.OneProgram {
		return "on every candidate " + t.Advise("tls-san", "["+strings.Join(missing, ", ")+"]") +
			"; then restart k3s on the master at a quiet moment"
	}
	if traits(kind).Pods {
		return "on the master: sudo relevo kubernetes endpoint move"
	}
	return "make one with these names on the master"
}
