package apps

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/test/scratch"
)

const day = 24 * time.Hour

// renewalLab has one application behind an Ingress, a real CA, and a worker that acts only when it is woken.
type renewalLab struct {
	storage.Records
	t       *testing.T
	kube    *fakeKube
	hosts   *fakeHosts
	record  plan.Record
	changed chan struct{}

	workload *workload
	identity *peer.Identity
	ca       *peer.Authority
	browsers *x509.CertPool
	signErr  error

	mu    sync.Mutex // held by a test while it changes the lab, and by a pass
	wakes int
}

func newRenewalLab(t *testing.T) *renewalLab {
	l := &renewalLab{t: t, kube: &fakeKube{objects: map[string]string{}}, hosts: &fakeHosts{}, changed: make(chan struct{})}
	l.record = plan.Record{Name: "wiki", Release: plan.Release{Number: 1, Address: plan.Address{Scheme: "https", Host: "wiki", Port: plan.HTTPSPort}}}
	l.newCA()
	l.newMaster()
	return l
}

func (l *renewalLab) newCA() {
	dir := scratch.InMemory(l.t)
	var errInit, errLoad error
	l.identity, errInit = peer.Init(filepath.Join(dir, "pki"), filepath.Join(dir, "gossip.key"), "home", "n1")
	l.ca, errLoad = peer.LoadAuthority(filepath.Join(dir, "pki"))
	if err := errors.Join(errInit, errLoad); err != nil {
		l.t.Fatal(err)
	}
}

func (l *renewalLab) newMaster() {
	l.workload = Kind(l)(storage.Env{Kube: l.kube, Hosts: l.hosts, Records: l}).(*workload)
}

func (l *renewalLab) BrowserCAID() []byte      { return l.identity.BrowserCAID() }
func (l *renewalLab) Changed() <-chan struct{} { return l.changed }

func (l *renewalLab) CertifyPage(_ context.Context, key api.PageKey, hosts []string) (api.PageCertificate, error) {
	chain, err := l.ca.CertifyPage(key.PublicKey, hosts)
	if err != nil || l.signErr != nil {
		return api.PageCertificate{}, errors.Join(err, l.signErr)
	}
	ca, err := x509.ParseCertificate(chain[1])
	l.browsers = x509.NewCertPool()
	l.browsers.AddCert(ca)
	return api.PageCertificate{Chain: chain}, err
}

// Wake runs a pass of the worker.
func (l *renewalLab) Wake(string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wakes++
	if changed, err := l.workload.Maintain(l.t.Context(), &storage.Task{Record: &l.record}); changed || err != nil {
		l.t.Errorf("a certificate has changed the record, or keeps it from being copied: %v", err)
	}
}

// after changes the lab, and lets time pass.
func (l *renewalLab) after(d time.Duration, change func()) {
	l.mu.Lock()
	change()
	l.mu.Unlock()
	time.Sleep(d)
	synctest.Wait()
}

// expect checks that browsers accept the certificate, how often it was written, and the problem.
func (l *renewalLab) expect(writes int, problem string) {
	l.t.Helper()
	certificate, err := loadCertificate(l.t.Context(), l.kube, "wiki")
	if certificate == nil {
		l.t.Fatalf("there is no certificate: %v", err)
	}
	if _, err := certificate.Verify(x509.VerifyOptions{Roots: l.browsers, DNSName: l.record.Release.Address.Host + ".local"}); err != nil {
		l.t.Error(err)
	}
	said := ""
	for _, p := range l.workload.Problems([]plan.Record{l.record}) {
		said += p.What + ": " + p.Why
	}
	if l.kube.writes != writes || !strings.Contains(said, problem) || (problem == "" && said != "") {
		l.t.Errorf("%d writes, and the problem %q; want %d, and %q", l.kube.writes, said, writes, problem)
	}
}

func TestRenewal(t *testing.T) {
	nothing := func() {}
	for name, run := range map[string]func(*renewalLab){
		"with nobody there": func(l *renewalLab) {
			l.after(300*day, nothing)
			l.expect(1, "")
			l.after(14*day, nothing)
			l.expect(2, "")
		},
		"no wake-up of its own beside the copies": func(l *renewalLab) {
			for range 30 {
				l.after(day, nothing)
				l.Wake("wiki")
			}
			if l.expect(1, ""); l.wakes != 31 {
				l.t.Errorf("%d passes", l.wakes)
			}
		},
		"a new master keeps a valid one": func(l *renewalLab) {
			l.newMaster()
			l.Wake("wiki")
			l.expect(1, "")
		},
		"a failure is reported early, and ends by itself": func(l *renewalLab) {
			l.after(308*day+time.Hour, func() { l.signErr = errors.New("there is no arbiter") })
			l.expect(1, "cannot be renewed, and ends on 2000-12-31: issue a certificate for wiki.local: there is no arbiter")
			l.after(storage.RetryAfter, func() { l.signErr = nil })
			l.expect(2, "")
		},
		"a clock in the past replaces nothing": func(l *renewalLab) {
			l.after(longestCheckPause+time.Hour, func() { l.hosts.ahead = -400 * day })
			l.expect(1, "the cluster's clock shows 1998")
			l.after(storage.RetryAfter, func() { l.hosts.ahead = 0 })
			l.expect(1, "")
		},
		"a signer whose clock is behind replaces nothing": func(l *renewalLab) {
			l.after(longestCheckPause+time.Hour, func() { l.hosts.ahead = 400 * day })
			l.expect(1, "the clock of the host that has signed it")
		},
		"a damaged Secret": func(l *renewalLab) {
			l.after(checkPause, func() { l.kube.objects[certificatePath("wiki")] = `{"data": {"tls.crt": "AAAA"}}` })
			l.Wake("wiki")
			l.expect(2, "")
		},
		"another name": func(l *renewalLab) {
			l.after(checkPause, func() { l.record.Release.Address.Host = "pages" })
			l.Wake("wiki")
			l.expect(2, "")
		},
		"another CA": func(l *renewalLab) {
			go l.workload.Run(l.t.Context())
			l.after(time.Minute, nothing)
			l.after(time.Minute, func() {
				l.newCA()
				former := l.changed
				l.changed = make(chan struct{})
				close(former)
			})
			l.expect(2, "")
		},
		"a removed one costs nothing": func(l *renewalLab) {
			l.after(400*day, func() { l.record.Removed = true })
			if l.kube.reads != 1 || l.kube.writes != 1 || l.wakes != 2 {
				l.t.Errorf("%d reads, %d writes and %d passes", l.kube.reads, l.kube.writes, l.wakes)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newRenewalLab(t)
				l.Wake("wiki")
				run(l)
			})
		})
	}
}

func TestCheckServed(t *testing.T) {
	l := newRenewalLab(t)
	served, data, errServed := l.workload.issueCertificate(t.Context(), "wiki.local")
	other, _, errOther := l.workload.issueCertificate(t.Context(), "wiki.local")
	pair, errPair := tls.X509KeyPair(data[certificateKey], data[privateKeyKey])
	if err := errors.Join(errServed, errOther, errPair); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(nil)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	server.StartTLS()
	defer server.Close()
	address := server.Listener.Addr().String()
	if err := checkServed(t.Context(), address, served); err != nil || checkServed(t.Context(), address, other) == nil {
		t.Errorf("the two certificates are not told apart: %v", err)
	}
}
