package staging

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica/files"
)

// Move is a change of the virtual IP since a backup. The zero value is none.
type Move struct{ From, To netip.Addr }

// Refreshed returns the control plane's keys in a backup, and the paths that it has changed. Nobody can edit a backup, so
// it renews expired certificates, and adds the new virtual IP to certificates and kubeconfigs. That needs the key of
// their CA in the backup. k3s does both itself.
func Refreshed(c *archive.Contents, now time.Time, move Move) (_ files.Export, changed []string, err error) {
	identity := Identity(c)
	if c.Kind == string(config.KindK3s) {
		return identity, nil, nil
	}
	r := reissuer{now: now, move: move}
	for path, text := range identity.Files {
		base := strings.TrimSuffix(strings.TrimSuffix(path, ".crt"), ".pem")
		for _, key := range []string{base + ".key", base + "-key.pem"} {
			if ca, err := tls.X509KeyPair(text, identity.Files[key]); err == nil && ca.Leaf.IsCA {
				r.cas = append(r.cas, ca)
			}
		}
	}
	embedded := regexp.MustCompile(`client-certificate-data: *"?([\w+/=]+)`)
	edits := map[string][]byte{}
	for path, old := range identity.Files {
		text := r.reissue(old)
		for _, match := range embedded.FindAllSubmatch(text, -1) {
			if cert, err := base64.StdEncoding.AppendDecode(nil, match[1]); err == nil {
				text = bytes.ReplaceAll(text, match[1], base64.StdEncoding.AppendEncode(nil, r.reissue(cert)))
			}
		}
		if move.To.IsValid() && bytes.Contains(text, []byte("kind: Config")) {
			text = []byte(kubeadm.Readdress(string(text), move.From, move.To))
		}
		if !bytes.Equal(text, old) {
			edits[path] = text
			changed = append(changed, path)
		}
	}
	slices.Sort(changed)
	identity, err = identity.WithContents(edits)
	return identity, changed, err
}

type reissuer struct {
	now  time.Time
	move Move
	cas  []tls.Certificate
}

// reissue replaces the first certificate of a PEM file, if that is needed and possible. Its key stays.
func (r reissuer) reissue(text []byte) []byte {
	block, rest := pem.Decode(text)
	if block == nil || !bytes.HasPrefix(text, []byte("-----BEGIN")) {
		return text
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil || cert.IsCA {
		return text
	}
	expired := r.now.After(cert.NotAfter)
	moved := r.move.To.IsValid() && cert.VerifyHostname(r.move.From.String()) == nil && cert.VerifyHostname(r.move.To.String()) != nil
	i := slices.IndexFunc(r.cas, func(ca tls.Certificate) bool { return cert.CheckSignatureFrom(ca.Leaf) == nil })
	if !expired && !moved || i < 0 {
		return text
	}
	if expired {
		cert.NotAfter = r.now.AddDate(1, 0, 0)
	}
	if moved {
		cert.IPAddresses = append(cert.IPAddresses, r.move.To.AsSlice())
	}
	cert.SerialNumber = nil // a random one
	block.Bytes, err = x509.CreateCertificate(rand.Reader, cert, r.cas[i].Leaf, cert.PublicKey, r.cas[i].PrivateKey)
	if err != nil {
		return text // as without the CA's key: the checks of the restore report the certificate
	}
	return append(pem.EncodeToMemory(block), rest...)
}

// AdviseKeys adds the way out of a restore to an error of [host.Stage.SetIdentity].
func AdviseKeys(err error, m archive.Manifest) error {
	if errors.Is(err, host.ErrCertificates) {
		return fmt.Errorf("%w. If the clock is right, run `sudo timedatectl set-ntp false` and `sudo date -us '%s'` on that host, restore, renew the certificates, and turn NTP on again",
			err, m.At.UTC().Format(time.DateTime))
	}
	if err != nil {
		return fmt.Errorf("%w; check the disk, and that candidate.control_plane in the configuration has the paths of %s in the backup, which tar extracts", err, archive.ConfigFile)
	}
	return nil
}
