//go:build bench

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// rival is one way to have a control plane that survives the loss of a board. n1, n2 and n3 belong
// to it, and the client is on n4.
type rival struct {
	setUp func(r *race) // n1 serves the virtual IP afterwards
	// steady waits until n1, whose loss is the worst, can be lost again. All hosts are on.
	steady func(r *race)
}

func raceRelevo(o options) func(*race) {
	o.small, o.extra = true, "max_failovers: 100\n"
	return func(r *race) { r.c.setUp(o, debFile(r.c.t, version)) }
}

func steadyHot(r *race) {
	steadyRelevo(r)
	r.c.waitHot(r.c.nodes[1])
}

func steadyRelevo(r *race) {
	masterBackOnN1(r)
	r.c.waitSteady(2 * time.Minute)
}

// masterBackOnN1 makes n1 the master again, as it was at the start.
func masterBackOnN1(r *race) {
	c := r.c
	if s := c.waitMaster(2*time.Minute, "", 0); s.Master.Node != "n1" {
		c.waitReady(2*time.Minute, "", 0)
		_, err := c.nodes[0].Run(within(c.t, 2*time.Minute), "relevo", "switchover", "--to", "n1")
		ok(c.t, err)
	}
	c.waitReady(2*time.Minute, "n1", 0)
	c.waitProtected(1)
}

// keepalivedConf is the one of kubeadm's guide to highly available clusters, in its shape and with
// its figures. %s are the state and the priority.
const keepalivedConf = `global_defs {
	router_id relevo
	script_user root
	enable_script_security
}
vrrp_script check_apiserver {
	script "/etc/keepalived/check_apiserver.sh"
	interval 3
	weight -2
	fall 10
	rise 2
}
vrrp_instance VI_1 {
	state %s
	interface eth0
	virtual_router_id 51
	priority %d
	virtual_ipaddress {
		` + hosts.VIP + `
	}
	track_script {
		check_apiserver
	}
}
`

const checkAPIServer = "#!/bin/sh\ncurl -sfk --max-time 2 https://localhost:6443/ -o /dev/null || [ $? = 22 ]\n"

// configureKeepalived gives a host its rank; 0 has the virtual IP whenever it can.
func (n *node) configureKeepalived(t *testing.T, rank int) {
	state := "MASTER"
	if rank > 0 {
		state = "BACKUP"
	}
	ctx := stepContext(t)
	ok(t, n.WriteFile(ctx, "/etc/keepalived/keepalived.conf", fmt.Appendf(nil, keepalivedConf, state, 101-rank), 0o644))
	ok(t, n.WriteFile(ctx, "/etc/keepalived/check_apiserver.sh", []byte(checkAPIServer), 0o755))
}

// serve gives servers the cluster's identity, a datastore of their own, an API server, and
// keepalived. datastore returns the command that takes kine's place.
func (r *race) serve(servers []*node, datastore func(n *node) string) {
	t, c := r.c.t, r.c
	ctx := within(t, 10*time.Minute)
	var err error
	c.kube, err = c.lab.InstallKube(ctx, c.hostsOf(servers...)...)
	ok(t, err)
	_, err = servers[0].Run(ctx, "systemctl", "stop", hosts.Units[1], hosts.Units[0])
	ok(t, err)
	for i, n := range servers {
		if i > 0 {
			r.copyFiles(ctx, servers[0], n, hosts.Identity...)
		}
		ok(t, n.WriteFile(ctx, "/etc/systemd/system/kine.service.d/50-other.conf", []byte("[Service]\nExecStart=\nExecStart="+datastore(n)+"\n"), 0o644))
		n.configureKeepalived(t, i)
		_, err = n.Script(ctx, "systemctl daemon-reload; systemctl enable -q keepalived kube-apiserver kine; systemctl start --no-block kine")
		ok(t, err)
	}
	for _, n := range servers {
		ok(t, hosts.Until(ctx, "the API server of "+n.Name, func(ctx context.Context) error {
			_, err := n.Run(ctx, "systemctl", "start", "kube-apiserver", "keepalived")
			return err
		}))
	}
}

func (r *race) copyFiles(ctx context.Context, from, to *node, paths ...string) {
	archive, err := from.Run(ctx, append([]string{"tar", "-C", "/", "-c"}, trimSlash(paths)...)...)
	ok(r.c.t, err)
	ok(r.c.t, to.pipe(ctx, strings.NewReader(archive), "tar", "-C", "/", "-x"))
}

func trimSlash(paths []string) []string {
	var out []string
	for _, p := range paths {
		out = append(out, strings.TrimPrefix(p, "/"))
	}
	return out
}

func raceEtcd(r *race) {
	r.boot()
	t, servers := r.c.t, r.c.nodes[:3]
	etcd, err := hosts.Etcd(within(t, 10*time.Minute), os.Stderr)
	ok(t, err)
	var members []string
	for _, n := range servers {
		members = append(members, fmt.Sprintf("%s=http://%s:2380", n.Name, n.IP))
		ok(t, n.CopyIn(stepContext(t), etcd, "/usr/local/bin/etcd", 0o755))
	}
	r.serve(servers, func(n *node) string {
		return fmt.Sprintf("/usr/local/bin/etcd --name %s --data-dir /var/lib/etcd --listen-client-urls http://127.0.0.1:2379 "+
			"--advertise-client-urls http://127.0.0.1:2379 --listen-peer-urls http://%s:2380 --initial-advertise-peer-urls http://%[2]s:2380 --initial-cluster %s",
			n.Name, n.IP, strings.Join(members, ","))
	})
}

// steadyEtcd makes n1 the leader. Then n1's loss takes away the leader and the virtual IP at once.
func steadyEtcd(r *race) {
	n1 := r.c.nodes[0]
	r.waitVirtualIP(n1)
	ok(r.c.t, hosts.Until(within(r.c.t, 2*time.Minute), "n1 to lead etcd", func(ctx context.Context) error {
		for _, n := range r.c.nodes[:3] {
			if _, err := n.Run(ctx, "curl", "-sf", "http://127.0.0.1:2379/health"); err != nil {
				return fmt.Errorf("etcd on %s: %w", n.Name, err)
			}
		}
		out, err := n1.Run(ctx, "curl", "-sf", "http://127.0.0.1:2379/v3/maintenance/status", "-d", "{}")
		if err != nil {
			return err
		}
		var s struct {
			Header struct {
				Member string `json:"member_id"`
			}
			Leader string
		}
		if err := json.Unmarshal([]byte(out), &s); err != nil {
			return err
		}
		if s.Leader == s.Header.Member {
			return nil
		}
		for _, n := range r.c.nodes[1:3] { // only the leader can
			n.Run(ctx, "curl", "-sf", "http://127.0.0.1:2379/v3/maintenance/transfer-leadership", "-d", `{"targetID":"`+s.Header.Member+`"}`)
		}
		return errors.New("another member leads")
	}))
}

func (r *race) takeVirtualIP(n *node) {
	_, err := n.Script(stepContext(r.c.t), fmt.Sprintf("ip address add %s/%d dev eth0; arping -c 2 -A -I eth0 %[1]s >/dev/null", hosts.VIP, hosts.Prefix))
	ok(r.c.t, err)
}
