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

// How long before their end people are told of certificates. A new CA has to reach every client, which
// takes longer than to renew a leaf.
const (
	warnLeaf = 30 * 24 * time.Hour
	warnCA   = 90 * 24 * time.Hour
)

// inspectIdentity inspects the identity's files on the master. served is the digest of the certificate that
// its API shows; "" = not known.
func (c *Checker) inspectIdentity(served string) []controlplane.Obstacle {
	id, cp := c.host.Identity, c.cluster.Config.Candidate.ControlPlane
	if id == nil || len(cp.Identity) == 0 {
		return nil
	}
	certs, err := scanIdentity(id.Scan)
	if err != nil {
		return []controlplane.Obstacle{{What: fmt.Sprintf("the master's keys and certificates are incomplete: %v", err), Do: "put these files back, or have a standby take over with its copy of them: `sudo relevo step-down --force`"}}
	}
	return judgeCerts(certs, served, cp.Kind, time.Now())
}

// scanIdentity returns the certificates of an identity. An error means that files are missing or damaged.
func scanIdentity(s *files.Scanner) ([]files.Cert, error) {
	man, certs, err := s.Certificates()
	if err == nil {
		err = s.Whole(man)
	}
	return certs, err
}

// inspectMirror inspects this standby's copy of the identity. served is the digest of the certificate that
// the master's API shows; "" = not known.
func (c *Checker) inspectMirror(served string) (out []controlplane.Obstacle) {
	id, cp := c.host.Identity, c.cluster.Config.Candidate.ControlPlane
	if id == nil || len(cp.Identity) == 0 {
		return nil
	}
	if pos := c.host.Follower.Position(); pos.Complete && pos.IdentityErr != "" {
		out = append(out, controlplane.Obstacle{What: "its copy of the identity is an old one: " + pos.IdentityErr, Do: "repair the file on the master, or have a standby take over with the previous version: `sudo relevo step-down --force`. " +
			"If it is meant to be empty, put an empty line into it"})
	}
	if kept := slices.DeleteFunc(slices.Clone(id.Mirror.Vanished()), files.Kept.Temporary); len(kept) > 0 {
		out = append(out, controlplane.Obstacle{What: fmt.Sprintf("%s vanished on the master; the copy here is kept until %s", andMore(kept[0].Path, len(kept), "file"), kept[0].Since.Add(files.KeepVanished).Format(time.DateTime)),
			Do: "put it back on the master, unless it was removed on purpose"})
	}
	return append(out, judgeMirroredCerts(id.Mirror.Certificates(), served, c.apiNames(), cp.Kind, time.Now())...)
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

// judgeCerts judges the certificates on the master: which end soon, and whether the one that the API shows
// is among them.
func judgeCerts(certs []files.Cert, served string, kind config.Kind, now time.Time) []controlplane.Obstacle {
	var out []controlplane.Obstacle
	var leaves, cas []files.Cert
	inside := false
	for _, c := range certs {
		inside = inside || c.SHA256 == served
		switch left := c.NotAfter.Sub(now); {
		case c.IsCA && left < warnCA:
			cas = append(cas, c)
		case !c.IsCA && left < warnLeaf && (kind != config.KindK3s || !k3s.NotRenewed(c.Path)):
			leaves = append(leaves, c)
		}
	}
	first := func(l []files.Cert) files.Cert {
		return slices.MinFunc(l, func(a, b files.Cert) int { return a.NotAfter.Compare(b.NotAfter) })
	}
	if len(leaves) > 0 {
		c := first(leaves)
		out = append(out, controlplane.Obstacle{What: "the certificate " + andMore(c.Path, len(leaves), "certificate") + " " + ends(c.NotAfter, now), Do: traits(kind).Renew})
	}
	if len(cas) > 0 {
		c := first(cas)
		out = append(out, controlplane.Obstacle{What: "the CA " + andMore(c.Path, len(cas), "CA") + " " + ends(c.NotAfter, now), Do: "make a new CA and give it to every client: that takes time"})
	}
	if served != "" && !inside && !traits(kind).OneProgram && len(certs) > 0 {
		out = append(out, controlplane.Obstacle{What: "the certificate that the API shows is not part of the identity: a standby would show another, or none",
			Do: "add its file and that of its key to candidate.control_plane.identity"})
	}
	return out
}

// judgeMirroredCerts judges the certificates that a standby would use. It finds only those with which a
// control plane would not work. k3s renews a leaf when it starts, and adds the names from its own
// configuration, so its leaves need no judgement.
func judgeMirroredCerts(certs []files.Cert, served string, n apiNames, kind config.Kind, now time.Time) []controlplane.Obstacle {
	var out []controlplane.Obstacle
	block := func(what, do string) {
		out = append(out, controlplane.Obstacle{Blocks: true, What: what, Do: do})
	}
	for _, c := range certs {
		switch {
		case c.IsCA && !c.Extra && c.NotAfter.Before(now):
			block("the CA "+c.Path+" "+ends(c.NotAfter, now), "make a new one on the master")
		case traits(kind).OneProgram || c.SHA256 != served:
		case c.NotAfter.Before(now):
			block("the certificate of the API, "+c.Path+", "+ends(c.NotAfter, now), traits(kind).Renew)
		default:
			if lack := n.missingIn(c.Certificate); len(lack) > 0 {
				block(fmt.Sprintf("the certificate of the API, %s, does not name %v", c.Path, lack), adviseNames(kind, lack))
			}
		}
	}
	return out
}
