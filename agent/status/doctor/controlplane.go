package doctor

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/controlplane/kubeadm/endpoint"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/health/storage"
	"relevo.dev/relevo/systemd"
)

// checkControlPlane checks programs, versions, k3s's settings and certificates in the place of an agent
// that does not tell it. Only the agent knows whether this host could take over.
func checkControlPlane(ctx context.Context, m *systemd.Manager, cfg *config.Config) []api.Finding {
	active := true
	for _, u := range cfg.Candidate.ControlPlane.Units {
		s, err := m.State(ctx, u)
		if err != nil {
			return []api.Finding{{Check: status.ControlPlaneCheck, Result: api.FindingUnknown, What: err.Error(), Do: askSystemd}}
		}
		active = active && !s.Down()
	}
	version, found := readiness.Examine(ctx, cfg, m, active)
	return judgeControlPlane(version, found, active || readiness.KnowsMaster(cfg))
}

// judgeControlPlane turns obstacles into findings. compared is false on a standby that knows nothing of the master.
func judgeControlPlane(version string, found []controlplane.Obstacle, compared bool) []api.Finding {
	if len(found) == 0 && !compared {
		return []api.Finding{status.NotCompared}
	}
	var out []api.Finding
	for _, f := range found {
		result := api.FindingWarning
		if f.Blocks {
			result = api.FindingWrong
		}
		out = append(out, api.Finding{Check: status.ControlPlaneCheck, Result: result, What: f.What, Do: f.Do})
	}
	if len(out) == 0 {
		what := "its programs and settings are right"
		if version != "" {
			what = version + "; " + what
		}
		out = append(out, api.Finding{Check: status.ControlPlaneCheck, Result: api.FindingOK, What: what})
	}
	return out
}

// checkWorker checks the settings of the k3s agent on a host that is not a candidate.
func checkWorker(found detect.Found) []api.Finding {
	if found.Agent == nil {
		return nil
	}
	f := api.Finding{Check: found.Standby, Result: api.FindingOK, What: "its settings are valid"}
	if what := found.Agent.AgentExitReason(found.Standby); what != "" {
		f.Result = api.FindingWrong
		f.What = what
		f.Do = k3s.AdviseMove(found.Server)
		if found.Server == nil {
			f.Do = "remove the lines: this host has no server"
		}
	}
	return []api.Finding{f}
}

// datastorePath returns a path on the disk that will hold the datastore. On a host that was never
// a k3s server the last directories are missing: a takeover creates them inside k3s's directory.
func datastorePath(cp config.ControlPlane) string {
	path := cp.Datastore.Data()
	inside, err := filepath.Rel(cp.DataDir, path)
	if cp.Kind != config.KindK3s || err != nil || !filepath.IsLocal(inside) {
		return path
	}
	for dir := filepath.Dir(path); ; dir = filepath.Dir(dir) {
		if _, err := os.Stat(dir); err == nil {
			return filepath.Join(dir, filepath.Base(path))
		}
		if dir == cp.DataDir {
			return path // k3s's directory is missing, too: its disk may not be mounted
		}
	}
}

// checkSpace checks whether a takeover has enough disk space. It keeps the old datastore beside the
// copy, and kine writes the datastore twice more when it starts.
func checkSpace(datastore string) api.Finding {
	f := api.Finding{Check: "space", Result: api.FindingOK}
	dir := filepath.Dir(datastore)
	free, _, err := storage.Space(dir)
	if errors.Is(err, fs.ErrPermission) {
		return needsRoot(f.Check, err)
	}
	if err != nil {
		return api.Finding{
			Check:  f.Check,
			Result: api.FindingWrong,
			What:   fmt.Sprintf("cannot read the folder of the datastore: %v", err),
			Do:     "create it, as on the master",
		}
	}
	need := uint64(256 << 20)
	st, err := os.Stat(datastore)
	if err == nil {
		need += 3 * uint64(st.Size())
	} else if free >= need && !errors.Is(err, fs.ErrNotExist) {
		return api.Finding{Check: f.Check, Result: api.FindingUnknown, What: "cannot read the size of the datastore: " + err.Error(), Do: "run `relevo doctor` as root"}
	}
	f.What = fmt.Sprintf("%d MB free in %s", free>>20, dir)
	if free < need {
		f.Result = api.FindingWrong
		f.What += fmt.Sprintf(", but a takeover may need %d MB", need>>20)
		f.Do = "free some disk space"
	}
	return f
}

// handshakeLimit keeps a silent program on the API's port from using up the time of the other checks.
const handshakeLimit = 10 * time.Second

// checkCertificate checks whether clients of the virtual IP will accept the API server's
// certificate.
func checkCertificate(ctx context.Context, c config.API, vip string) api.Finding {
	f := api.Finding{Check: "API certificate", Result: api.FindingOK}
	u, err := url.Parse(c.URL)
	if err != nil {
		return api.Finding{Check: f.Check, Result: api.FindingUnknown, What: err.Error(), Do: "correct candidate.control_plane.api.url"}
	}
	if u.Scheme != "https" {
		return api.Finding{Check: f.Check, Result: api.FindingOK, What: "the API is used without TLS"}
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeLimit)
	defer cancel()
	d := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}} // the certificate is verified below
	conn, err := d.DialContext(ctx, "tcp", u.Host)
	if _, ok := errors.AsType[*net.OpError](err); ok {
		return api.Finding{
			Check:  f.Check,
			Result: api.FindingUnknown,
			What:   "no API server runs on this host",
			Do:     "run `relevo doctor` on the master, which checks it there",
		}
	}
	if err != nil {
		return api.Finding{
			Check:  f.Check,
			Result: api.FindingUnknown,
			What:   err.Error(),
			Do:     "see with `systemctl status` whether the API server's unit is well",
		}
	}
	defer conn.Close()
	chain := conn.(*tls.Conn).ConnectionState().PeerCertificates
	ca, err := os.ReadFile(c.CAFile)
	if errors.Is(err, fs.ErrPermission) {
		return needsRoot(f.Check, err)
	}
	if err != nil {
		return api.Finding{Check: f.Check, Result: api.FindingWrong, What: err.Error(), Do: "correct candidate.control_plane.api.ca_file"}
	}
	roots := x509.NewCertPool()
	inter := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	for _, x := range chain[1:] {
		inter.AddCert(x)
	}
	if _, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: inter, DNSName: vip}); err != nil {
		return api.Finding{
			Check:  f.Check,
			Result: api.FindingWrong,
			What:   err.Error(),
			Do:     "create a serving certificate that also names the virtual IP, " + vip,
		}
	}
	f.What = "names the virtual IP, valid until " + chain[0].NotAfter.Format(time.DateOnly)
	if time.Until(chain[0].NotAfter) < 30*24*time.Hour {
		f.Result = api.FindingWarning
		f.Do = "renew it"
	}
	return f
}

// checkKubelet warns of a kubelet of kubeadm that knows the API at another address or port than the virtual IP's.
// dir is kubeadm's directory.
func checkKubelet(ctx context.Context, dir string, st *api.Status) []api.Finding {
	if st == nil {
		return nil
	}
	vip := endpoint.VIPOf(*st)
	if !vip.IsValid() {
		return nil
	}
	k, _ := endpoint.OwnKubelet(ctx, dir, vip) // only root may read its file
	if k == nil {
		return nil
	}
	return []api.Finding{{Check: "kubelet", Result: api.FindingWarning, What: "it knows the API at " + k.Server + ", and loses Kubernetes when another host is the master",
		Do: "after `sudo relevo kubernetes endpoint move` on the master: " + endpoint.KubeletCommand(k.Want)}}
}
