package readiness

import (
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/replica/files"
)

// How long before a certificate expires the operator is warned. A new CA has to reach every client, which
// takes longer than to renew a leaf.
const (
	leafExpiryWarning = 30 * 24 * time.Hour
	caExpiryWarning   = 90 * 24 * time.Hour
)

// inspectIdentity inspects the identity's files on the master. served is the digest of the certificate that
// its API shows; "" = not known.
func (c *Checker) inspectIdentity(served string) []controlplane.Obstacle {
	identity := c.host.Identity
	cp := c.cluster.Config.Candidate.ControlPlane
	if identity == nil || len(cp.Identity) == 0 {
		return nil
	}
	certs, err := scanIdentity(identity.Scan)
	if err != nil {
		return []controlplane.Obstacle{{
			What: fmt.Sprintf("the master's keys and certificates are incomplete: %v", err),
			Do:   "put these files back, or have a standby take over with its copy of them: `sudo relevo step-down --force`",
		}}
	}
	return judgeCerts(certs, served, cp.Kind, time.Now())
}

// scanIdentity returns the certificates of an identity. An error means that files are missing or damaged.
func scanIdentity(scanner *files.Scanner) ([]files.Cert, error) {
	manifest, certs, err := scanner.Certificates()
	if err == nil {
		err = scanner.CheckIntact(manifest)
	}
	return certs, err
}

// inspectMirror inspects this standby's copy of the identity. served is the digest of the certificate that
// the master's API shows; "" = not known.
func (c *Checker) inspectMirror(served string) (obstacles []controlplane.Obstacle) {
	identity := c.host.Identity
	cp := c.cluster.Config.Candidate.ControlPlane
	if identity == nil || len(cp.Identity) == 0 {
		return nil
	}
	if pos := c.host.Follower.Position(); pos.Complete && pos.IdentityErr != "" {
		obstacles = append(obstacles, controlplane.Obstacle{
			What: "its copy of the identity is an old one: " + pos.IdentityErr,
			Do: "repair the file on the master, or have a standby take over with the previous version: `sudo relevo step-down --force`. " +
				"If it is meant to be empty, put an empty line into it",
		})
	}
	if kept := slices.DeleteFunc(slices.Clone(identity.Mirror.Vanished()), files.VanishedFile.IsTemporary); len(kept) > 0 {
		keptUntil := kept[0].Since.Add(files.KeepVanished).Format(time.DateTime)
		obstacles = append(obstacles, controlplane.Obstacle{
			What: fmt.Sprintf("%s vanished on the master; the copy here is kept until %s", andMore(kept[0].Path, len(kept), "file"), keptUntil),
			Do:   "put it back on the master, unless it was removed on purpose",
		})
	}
	return append(obstacles, judgeMirroredCerts(identity.Mirror.Certificates(), served, c.apiNames(), cp.Kind, time.Now())...)
}

// andMore names the first of n things: "x.key", or "x.key (and 2 more files)".
func andMore(first string, n int, thing string) string {
	switch n {
	case 1:
		return first
	case 2:
		return first + " (and 1 more " + thing + ")"
	}
	return fmt.Sprintf("%s (and %d more %ss)", first, n-1, thing)
}

// judgeCerts warns of certificates on the master that expire soon, and if the one that the API shows is not among
// them. served is the digest of that one; "" = not known.
func judgeCerts(certs []files.Cert, served string, kind config.Kind, now time.Time) []controlplane.Obstacle {
	var obstacles []controlplane.Obstacle
	var leaves, cas []files.Cert
	servedInIdentity := false
	for _, cert := range certs {
		servedInIdentity = servedInIdentity || cert.SHA256 == served
		switch left := cert.NotAfter.Sub(now); {
		case cert.IsCA && left < caExpiryWarning:
			cas = append(cas, cert)
		case !cert.IsCA && left < leafExpiryWarning && (kind != config.KindK3s || !k3s.NotRenewed(cert.Path)):
			leaves = append(leaves, cert)
		}
	}
	if len(leaves) > 0 {
		obstacles = append(obstacles, controlplane.Obstacle{What: describeFirstExpiry(leaves, "certificate", now), Do: traits(kind).Renew})
	}
	if len(cas) > 0 {
		obstacles = append(obstacles, controlplane.Obstacle{
			What: describeFirstExpiry(cas, "CA", now),
			Do:   "make a new CA and give it to every client: that takes time",
		})
	}
	if served != "" && !servedInIdentity && !traits(kind).OneProgram && len(certs) > 0 {
		obstacles = append(obstacles, controlplane.Obstacle{
			What: "the certificate that the API shows is not part of the identity: a standby would show another, or none",
			Do:   "add its file and that of its key to candidate.control_plane.identity",
		})
	}
	return obstacles
}

// describeFirstExpiry names the one of certs that expires first, as in "the CA ca.crt (and 1 more CA) ends on 2030-01-02".
func describeFirstExpiry(certs []files.Cert, noun string, now time.Time) string {
	first := slices.MinFunc(certs, func(a, b files.Cert) int { return a.NotAfter.Compare(b.NotAfter) })
	return "the " + noun + " " + andMore(first.Path, len(certs), noun) + " " + describeExpiry(first.NotAfter, now)
}

// judgeMirroredCerts returns blocking obstacles for a standby's copy of the certificates: an expired CA, or an API
// certificate (with the digest served) that has expired or lacks one of names. The latter is not checked for k3s, which
// renews its leaf certificates when it starts, and adds the names from its own configuration.
func judgeMirroredCerts(certs []files.Cert, served string, names apiNames, kind config.Kind, now time.Time) []controlplane.Obstacle {
	var obstacles []controlplane.Obstacle
	block := func(what, do string) {
		obstacles = append(obstacles, controlplane.Obstacle{Blocks: true, What: what, Do: do})
	}
	for _, cert := range certs {
		switch {
		case cert.IsCA && !cert.Extra && cert.NotAfter.Before(now):
			block("the CA "+cert.Path+" "+describeExpiry(cert.NotAfter, now), "make a new one on the master")
		case traits(kind).OneProgram || cert.SHA256 != served: // k3s renews it, or the API does not show it
		case cert.NotAfter.Before(now):
			block("the certificate of the API, "+cert.Path+", "+describeExpiry(cert.NotAfter, now), traits(kind).Renew)
		default:
			if missing := names.missingIn(cert.Certificate); len(missing) > 0 {
				block(fmt.Sprintf("the certificate of the API, %s, does not name %v", cert.Path, missing), adviseNames(kind, missing))
			}
		}
	}
	return obstacles
}
