package readiness

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"math/big"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/replica/files"
)

// certificate makes a certificate that names ips and ends after days.
func certificate(t *testing.T, path string, ca bool, days int, ips ...string) files.Cert {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{SerialNumber: big.NewInt(1), IsCA: ca, BasicConstraintsValid: ca, NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().AddDate(0, 0, days)}
	for _, ip := range ips {
		c.IPAddresses = append(c.IPAddresses, net.ParseIP(ip))
	}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	if c, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	return files.Cert{Path: path, SHA256: path, Certificate: c} // any text that differs will do as a digest
}

// oneFinding checks that got has one finding with the text want, or none if want is "". A leading ! means that
// the finding blocks a takeover.
func oneFinding(t *testing.T, what string, got []controlplane.Obstacle, want string) {
	t.Helper()
	text, blocks := strings.CutPrefix(want, "!")
	if len(got) > 1 || (len(got) == 0) != (want == "") || len(got) == 1 && (got[0].Blocks != blocks || !strings.Contains(got[0].What, text) || got[0].Do == "") {
		t.Errorf("%s: %+v, want %q", what, got, want)
	}
}

func TestJudgeCerts(t *testing.T) {
	vip := apiNames{vip: netip.MustParseAddr("10.0.0.100"), api: "127.0.0.1", own: netip.MustParseAddr("10.0.0.2")}
	none := apiNames{api: "127.0.0.1", own: netip.MustParseAddr("10.0.0.2")}
	now := time.Now()
	good := certificate(t, "api.crt", false, 300, "127.0.0.1", "10.0.0.100")
	ca := certificate(t, "ca.crt", true, 3000)
	unused := certificate(t, "old.crt", true, -1)
	unused.Extra = true
	for name, tc := range map[string]struct {
		certs          []files.Cert
		served         string
		n              apiNames
		kind           config.Kind
		master, mirror string
	}{
		"good":                   {[]files.Cert{ca, good}, "api.crt", vip, config.KindUnits, "", ""},
		"without a virtual IP":   {[]files.Cert{ca, good}, "api.crt", none, config.KindUnits, "", "!does not name [10.0.0.2]"},
		"virtual IP not named":   {[]files.Cert{certificate(t, "api.crt", false, 300, "127.0.0.1")}, "api.crt", vip, config.KindUnits, "", "!api.crt, does not name [10.0.0.100]"},
		"loopback not named":     {[]files.Cert{certificate(t, "api.crt", false, 300, "10.0.0.100")}, "api.crt", vip, config.KindUnits, "", "!does not name [127.0.0.1]"},
		"another one lacks it":   {[]files.Cert{good, certificate(t, "kubelet.crt", false, 300)}, "api.crt", vip, config.KindUnits, "", ""},
		"k3s adds its own names": {[]files.Cert{certificate(t, "api.crt", false, 300)}, "api.crt", vip, config.KindK3s, "", ""},
		"ends soon":              {[]files.Cert{certificate(t, "api.crt", false, 29, "127.0.0.1", "10.0.0.100")}, "api.crt", vip, config.KindUnits, "api.crt ends on", ""},
		"ended":                  {[]files.Cert{certificate(t, "api.crt", false, -1, "127.0.0.1", "10.0.0.100")}, "api.crt", vip, config.KindUnits, "api.crt ended on", "!api.crt, ended on"},
		"three end":              {[]files.Cert{certificate(t, "a", false, 9), certificate(t, "b", false, 5), certificate(t, "c", false, 7)}, "", vip, config.KindUnits, "b (and 2 more certificates) ends on", ""},
		"k3s renews":             {[]files.Cert{certificate(t, "api.crt", false, -1)}, "api.crt", vip, config.KindK3s, "api.crt ended on", ""},
		"k3s's own":              {[]files.Cert{certificate(t, "/k3s/server/tls/etcd/client.crt", false, 9)}, "", vip, config.KindK3s, "client.crt ends on", ""},
		"of an older k3s":        {[]files.Cert{certificate(t, "/k3s/server/tls/client-kube-proxy.crt", false, -9)}, "", vip, config.KindK3s, "", ""},
		"CA ends soon":           {[]files.Cert{certificate(t, "ca.crt", true, 80)}, "", vip, config.KindUnits, "CA ca.crt ends on", ""},
		"an unused CA ended":     {[]files.Cert{ca, unused}, "", vip, config.KindK3s, "CA old.crt ended on", ""},
		"CA ended":               {[]files.Cert{certificate(t, "ca.crt", true, -1)}, "", vip, config.KindK3s, "CA ca.crt ended on", "!the CA ca.crt ended on"},
		"shown, not copied":      {[]files.Cert{ca}, "other", vip, config.KindUnits, "is not part of the identity", ""},
		"k3s keeps it elsewhere": {[]files.Cert{ca}, "other", vip, config.KindK3s, "", ""},
	} {
		oneFinding(t, name+" on the master", judgeCerts(tc.certs, tc.served, tc.kind, now), tc.master)
		oneFinding(t, name+" on a standby", judgeMirroredCerts(tc.certs, tc.served, tc.n, tc.kind, now), tc.mirror)
	}
	oneFinding(t, "served", judgeServedCert(good.Certificate, vip, config.KindK3s, now), "")
	oneFinding(t, "served, not named", judgeServedCert(certificate(t, "x", false, 300, "127.0.0.1").Certificate, vip, config.KindK3s, now), "does not name [10.0.0.100]")
	oneFinding(t, "served, ends", judgeServedCert(certificate(t, "x", false, 3, "127.0.0.1", "10.0.0.100").Certificate, vip, config.KindK3s, now), "ends on")
}
