//go:build e2e

package e2e

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// openHTTPS gives Traefik what k3s's chart does: an IngressClass, and port 443 of each Node.
func (l *lanLab) openHTTPS(t *testing.T) {
	l.create("/apis/networking.k8s.io/v1/ingressclasses", `{"metadata": {"name": "traefik"}, "spec": {"controller": "traefik.io/ingress-controller"}}`)
	l.addLoadBalancerFor("traefik", "traefik-tls", "TCP", 443, 8443)
	ok(t, hosts.Until(within(t, 2*time.Minute), "port 443 to answer", func(ctx context.Context) error { return l.connect(ctx, 443) }))
}

// connect tries a port of the virtual IP from the LAN.
func (l *lanLab) connect(ctx context.Context, port int) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	conn, err := l.lab.DialContext(ctx, "tcp", fmt.Sprintf("%s:%d", hosts.VIP, port))
	if err == nil {
		conn.Close()
	}
	return err
}

// waitClosed waits until the virtual IP no longer answers at a port.
func (l *lanLab) waitClosed(t *testing.T, port int) {
	t.Helper()
	ok(t, hosts.Until(within(t, time.Minute), fmt.Sprint("port ", port, " to be closed"), func(ctx context.Context) error {
		if l.connect(ctx, port) == nil {
			return fmt.Errorf("port %d answers", port)
		}
		return nil
	}))
}

// trustingUser is somebody on the LAN who trusts one CA, and finds every name at the virtual IP.
type trustingUser struct {
	client         *http.Client
	user, password string
}

func (l *lanLab) trustingUser(t *testing.T, asked *node, user, password string) trustingUser {
	t.Helper()
	roots := asked.applicationsCA(t)
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		_, port, _ := net.SplitHostPort(address)
		return l.lab.DialContext(ctx, network, hosts.VIP+":"+port)
	}
	transport := &http.Transport{DialContext: dial, TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return trustingUser{&http.Client{Timeout: 5 * time.Second, Transport: transport}, user, password}
}

// waitPage waits until a URL answers with a status and a text.
func (u trustingUser) waitPage(t *testing.T, url string, status int, text string) {
	t.Helper()
	ok(t, hosts.Until(within(t, 3*time.Minute), url+" to answer with "+text, func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return err
		}
		request.SetBasicAuth(u.user, u.password)
		answer, err := u.client.Do(request)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		body, err := io.ReadAll(answer.Body)
		if answer.StatusCode != status || !strings.Contains(string(body), text) {
			return fmt.Errorf("%s: %.300s", answer.Status, body)
		}
		return err
	}))
}

// installWithHTTPS installs the application of the manual behind Traefik.
func (l *lanLab) installWithHTTPS(t *testing.T, master *node) {
	l.openHTTPS(t)
	master.putNotes(t, "notes")
	master.must(t, "echo 'https: true' >>/etc/relevo/apps/notes/app.yaml")
	l.laptop(t)
	master.types(t, "app install notes --host n4 --dry-run", 3, "n4.local already leads to")
	guest := l.trustingUser(t, master, "guest", master.installs(t, "notes --host diary --on n1 --copy-on n2")[0])
	guest.waitPage(t, "https://diary.local/", http.StatusOK, "Hello")
	guest.waitPage(t, "http://diary.local/", http.StatusNotFound, "404 page not found")
	l.laptop(t).waitResolves(t, "diary", hosts.VIP)
	l.waitClosed(t, 30090)
	master.changesNothing(t, "app update notes --https")
}

// TestAppHTTPS follows Gitea from a plain port to HTTPS, through a failover and a change of the CA, and back.
func TestAppHTTPS(t *testing.T) {
	t.Parallel()
	l := newLANLab(t, hosts.Options{})
	n1, n2, n3 := l.nodes[0], l.nodes[1], l.nodes[2]
	l.installPackage(n3, "relevo-apps")
	const repository = "/api/v1/repos/admin/thesis"
	const rootURL = "grep ROOT_URL /var/lib/relevo-apps/gitea/data/config/app.ini"
	var owner trustingUser
	isServed := func(t *testing.T, host string) {
		t.Helper()
		owner.waitPage(t, "https://"+host+repository, http.StatusOK, `"clone_url":"https://`+host+`/admin/thesis.git"`)
		owner.waitPage(t, "http://"+host+repository, http.StatusNotFound, "404 page not found")
		l.laptop(t).waitResolves(t, strings.TrimSuffix(host, ".local"), hosts.VIP)
		l.waitClosed(t, 30081)
		ok(t, hosts.Until(within(t, time.Minute), "SSH to answer", func(ctx context.Context) error { return l.connect(ctx, 30022) }))
	}

	l.part("without a controller it needs the owner's word", func(t *testing.T, _ *node) {
		n3.types(t, "app install gitea -y", 1, "no IngressClass", "--plain")
		login := n3.installs(t, "gitea --plain --on n3 --copy-on n2")
		ok(t, l.visitor(login[0], login[1]).giteaCreate(t.Context(), "thesis"))
		owner = l.trustingUser(t, n3, login[0], login[1])
		n3.must(t, "rm /var/lib/relevo-apps/gitea/data/config/address") // Release 8 has written none.
	})
	l.part("conversion", func(t *testing.T, _ *node) {
		l.openHTTPS(t)
		n3.changesNothing(t, "app update gitea")
		n3.types(t, "app update gitea --https -y", 0, "http://gitea.local:30081 stops working", "Open https://gitea.local", "relevo app ca")
		isServed(t, "gitea.local")
		n3.waitPrints(t, rootURL, "= https://gitea.local/")
		n3.changesNothing(t, "app update gitea --https")
		n3.changesNothing(t, "app update gitea")
		n3.changesNothing(t, "app install gitea")
		n3.must(t, "! { relevo status -o json || true; relevo services; relevo app; } | grep -E 'annotation|certificate'")
	})
	l.part("a failover", func(t *testing.T, _ *node) {
		l.spreadTraefik(t)
		l.powerOff(n1)
		l.waitSuccessor(n1)
		isServed(t, "gitea.local")
		l.reboots(t, n1)
	})
	l.part("the new master follows a change of the CA", func(t *testing.T, _ *node) {
		former := n3.must(t, "relevo app ca 2>/dev/null")
		n2.repeat(t, "rotate ca", afterOutage)
		l.waitRotated(n2, "the CA")
		if n3.must(t, "relevo app ca 2>/dev/null") == former {
			t.Fatal("the CA is the same")
		}
		owner = l.trustingUser(t, n3, owner.user, owner.password)
		isServed(t, "gitea.local")
	})
	l.part("a move, and another name", func(t *testing.T, _ *node) {
		n3.repeat(t, "app move gitea --to n2 -y", afterOutage)
		isServed(t, "gitea.local")
		n3.types(t, "app update gitea --host git -y", 0, "Open https://git.local")
		isServed(t, "git.local")
		n2.waitPrints(t, rootURL, "= https://git.local/")
	})
	l.part("removal, and the way back", func(t *testing.T, _ *node) {
		n3.types(t, "app remove gitea -y", 0, "ingress/relevo-web")
		if left := l.kubeDo(t, http.MethodGet, "/api/v1/namespaces/app-gitea/secrets", ""); strings.Contains(left, `"name":"relevo-tls"`) {
			t.Error("its certificate is left")
		}
		n3.types(t, "app install gitea -y", 0, "Open https://git.local")
		isServed(t, "git.local")
		n3.types(t, "app update gitea --plain -y", 0, "passwords cross the LAN unencrypted", "Open http://git.local:30081")
		owner.waitPage(t, "http://git.local:30081"+repository, http.StatusOK, "thesis")
		n2.waitPrints(t, rootURL, "= http://git.local:30081/")
		n3.waitApp(t, "gitea", api.AppRunning, "n2")
	})
}
