//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"relevo.dev/relevo/test/hosts"
)

var slicesResource = schema.GroupVersionResource{Group: "discovery.k8s.io", Version: "v1", Resource: "endpointslices"}

// TestDomains has three domains that only a router connects: home with Kubernetes, a school behind NAT, and a
// town. home knows both others.
func TestDomains(t *testing.T) {
	t.Parallel()
	c, router, school, town := newDomains(t)
	n1, n2, n3, s1, s2, t1, t2 := c.nodes[0], c.nodes[1], c.nodes[2], school[0], school[1], town[0], town[1]
	for _, n := range []*node{n1, n2, n3, t2} { // on n1 and n2 in the place of kube-proxy
		n.servePage(t)
	}
	s2.peerWith(t, n3)
	n2.peerWith(t, t1)
	n3.offerPage(t, "Diary", false)
	s1.offerPage(t, "Timetable", true)
	t2.offerPage(t, "Library", true)
	c.createBalanced("photos")
	useResolvers(t, router, s2)
	n3.waitPrints(t, "relevo services", "timetable.school.internal")
	c.waitImported("library-town", "10.79.0.2")

	s2.sh(t, strings.ReplaceAll(strings.Join(manualLines(t, "domains.md", "One address with HAProxy"), "\n"), "sudo ", ""))
	installed := time.Now()
	n3.offerPage(t, "Wiki", true)
	t.Logf("a new service is in the other domain's list after %.1f s", s2.waitPrints(t, "relevo services", "wiki.home.internal").Sub(installed).Seconds())
	t.Logf("it opens by name after %.1f s", s2.waitPrints(t, "curl -sm3 http://wiki.home.internal:8080", "page of n3").Sub(installed).Seconds())
	s2.waitPrints(t, "curl -sm3 -H 'Host: wiki.home.web.lan' http://10.78.0.2", "page of n3")
	t.Log("\n" + s2.sh(t, "relevo domain; relevo services"))

	for question, want := range map[string]string{
		"@10.78.0.1 diary.home.internal":   "NXDOMAIN",
		"@10.78.0.1 n1.home.internal":      "NXDOMAIN",
		"@10.78.0.1 library.town.internal": "REFUSED",
		"@10.78.0.1 other.invalid":         "REFUSED",
	} {
		if out := s2.sh(t, "dig "+question); !strings.Contains(out, want) {
			t.Errorf("dig %s, want %s:\n%s", question, want, out)
		}
	}
	n2.waitPrints(t, "dig +short @10.77.0.3 diary.home.internal", "10.77.0.3")
	t1.waitPrints(t, "dig @10.77.0.3 diary.home.internal", "REFUSED")

	// The school is cut off, and meanwhile the town sees home lose its master.
	t1.sh(t, "echo nameserver 10.79.0.1 >/etc/resolv.conf")
	t1.waitPrints(t, "curl -sm3 http://photos.home.internal:8080", "page of n1")
	router.sh(t, "nft add rule ip router cut ip saddr 10.78.0.0/24 drop")
	cut := c.powerOff(n1)
	var gaps int
	ok(t, hosts.Until(within(t, 2*time.Minute), "home's names to end in the school", func(context.Context) error {
		if t1.sh(t, "dig +short photos.home.internal") != hosts.VIP {
			gaps++
		}
		if out := s2.sh(t, "dig @10.78.0.1 wiki.home.internal"); !strings.Contains(out, "NXDOMAIN") {
			return errors.New(out)
		}
		return nil
	}))
	t.Logf("the names of a domain that is cut off end after %.1f s; questions without an answer during the failover: %d", time.Since(cut).Seconds(), gaps)
	s1.waitPrints(t, "relevo domain", "silent")
	router.sh(t, "nft flush chain ip router cut")
	healed := time.Now()
	t.Logf("they are back after %.1f s", s2.waitPrints(t, "dig +short @10.78.0.1 wiki.home.internal", "10.77.0.3").Sub(healed).Seconds())
	t1.waitPrints(t, "curl -sm3 http://photos.home.internal:8080", "page of n2")
	c.waitImported("library-town", "10.79.0.2")

	n3.sh(t, "relevo domain revoke school")
	t2.sh(t, "relevo domain revoke home")
	s2.waitPrints(t, "relevo domain", "revoked by the other domain")
	s2.waitPrints(t, "dig @10.78.0.1 wiki.home.internal", "REFUSED")
	s2.waitPrints(t, "curl -sm3 -H 'Host: wiki.home.web.lan' http://10.78.0.2", "503")
	c.waitImported("library-town", "[]")
	n3.waitPrints(t, "relevo history --audit", "domain-revoke")
}

func newDomains(t *testing.T) (c *cluster, router *node, school, town []*node) {
	deb := debFile(t, version)
	c = &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kube: true, Resolvers: true})}
	var g errgroup.Group
	defer g.Wait()
	c.setUp(options{small: true, extra: "dns: {listen: 0.0.0.0}\ndomains: {import: default}\nkubernetes: {load_balancer: true}\n", hosts: func(c *cluster) {
		router, school, town = &node{c.lab.Host("n4")}, c.addNodes("s1", "s2"), c.addNodes("t1", "t2")
		router.route(t)
		for _, n := range c.nodes {
			n.sh(t, "ip route replace default via "+router.IP.String())
		}
		ctx := within(t, 5*time.Minute)
		ok(t, c.lab.Partition(ctx, c.hostsOf(c.nodes...), c.hostsOf(school...), c.hostsOf(town...)))
		g.Go(func() error { return c.foundDomain(ctx, deb, "school", "10.78.0", school...) })
		g.Go(func() error { return c.foundDomain(ctx, deb, "town", "10.79.0", town...) })
	}}, deb)
	ok(t, g.Wait())
	return c, router, school, town
}

// useResolvers sets up each program as the manual says, and asks it for home's photos from a host of the school.
// That host keeps the router as its resolver.
func useResolvers(t *testing.T, router, client *node) {
	configure := func(t *testing.T, n *node, heading, language, path string) {
		text := strings.NewReplacer("192.168.1.11", "10.78.0.1", ":53", ":1053").Replace(strings.Join(manualBlocks(t, "domains.md", heading, language)[0], "\n"))
		ok(t, n.WriteFile(t.Context(), path, []byte(text+"\n"), 0o644))
	}
	client.waitPrints(t, "dig +short @10.78.0.1 photos.home.internal", hosts.VIP)
	client.waitPrints(t, "dig +tcp +short @10.78.0.1 SRV photos.home.internal", " 8080 ")
	client.waitPrints(t, "dig @10.78.0.1 photos.home.internal | grep COOKIE", "(good)")

	configure(t, client, "systemd-resolved", "ini", "/etc/systemd/resolved.conf.d/relevo.conf")
	client.sh(t, "chmod 755 /etc/systemd/resolved.conf.d; systemctl restart systemd-resolved")
	client.waitPrints(t, "resolvectl query photos.home.internal", hosts.VIP)
	client.waitPrints(t, "resolvectl service --service-address=no photos _http._tcp home.internal", ":8080")
	client.waitPrints(t, "resolvectl dns eth0 10.78.0.1; resolvectl service photos _http._tcp home.internal", hosts.VIP)

	configure(t, router, "A router, or dnsmasq", "ini", "/etc/relevo-dnsmasq.conf")
	router.sh(t, "systemd-run dnsmasq --keep-in-foreground --no-resolv --stop-dns-rebind --conf-file=/etc/relevo-dnsmasq.conf")
	client.sh(t, "echo nameserver 10.78.0.254 >/etc/resolv.conf; sed -i 's/^#*enable-wide-area=.*/enable-wide-area=yes/' /etc/avahi/avahi-daemon.conf; systemctl restart avahi-daemon")
	client.waitPrints(t, "curl -sm3 http://photos.home.internal:8080", "page of n1")
	client.waitPrints(t, "timeout 10 "+manualLines(t, "domains.md", "Browse")[0], hosts.VIP)

	t.Run("CoreDNS", func(t *testing.T) {
		program, err := hosts.CoreDNS(t.Context(), os.Stderr)
		if skip := new(hosts.SkipError); errors.As(err, &skip) {
			t.Skip("SKIPPED: " + skip.Reason)
		}
		ok(t, err)
		ok(t, router.CopyIn(t.Context(), program, "/usr/local/bin/coredns", 0o755))
		configure(t, router, "CoreDNS", "text", "/etc/Corefile")
		router.sh(t, "systemd-run coredns -conf /etc/Corefile")
		client.waitPrints(t, "dig +short -p 1053 @10.78.0.254 photos.home.internal", hosts.VIP)
	})
}

// createBalanced creates a published Service of the type LoadBalancer, at port 8080.
func (c *cluster) createBalanced(name string) {
	ctx, sv := stepContext(c.t), nodePort(name, 0)
	sv.SetAnnotations(map[string]string{"relevo.dev/domains": "true"})
	sv.Object["spec"] = map[string]any{"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": []any{map[string]any{"name": "http", "port": int64(8080)}}}
	_, err := c.resourceClient(c.nodes[2], schema.GroupVersionResource{Version: "v1", Resource: "services"}).Create(ctx, sv, metav1.CreateOptions{})
	ok(c.t, err)
	_, err = c.resourceClient(c.nodes[2], slicesResource).Create(ctx, endpointSlice(name), metav1.CreateOptions{})
	ok(c.t, err)
}

// waitImported waits until the endpoints of an import show a text; "[]" = there are none.
func (c *cluster) waitImported(name, want string) {
	c.t.Helper()
	client := c.resourceClient(c.nodes[2], slicesResource)
	ok(c.t, hosts.Until(within(c.t, 2*time.Minute), "the import "+name+" to have "+want, func(ctx context.Context) error {
		list, err := client.List(ctx, metav1.ListOptions{LabelSelector: "multicluster.kubernetes.io/service-name=" + name})
		if err != nil {
			return err
		}
		var endpoints []any
		for _, slice := range list.Items {
			endpoints = append(endpoints, slice.Object["endpoints"])
		}
		if !strings.Contains(fmt.Sprint(endpoints), want) {
			return fmt.Errorf("it has %v", endpoints)
		}
		return nil
	}))
}
