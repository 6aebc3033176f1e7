//go:build bench

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// rival is one way to have a control plane that survives the loss of a board. n1, n2 and n3 belong
// to it, and the client is on n4.
type rival struct {
	name  string
	setUp func(r *race) // n1 serves the virtual IP afterwards
	// steady waits until n1, whose loss is the worst, can be lost again. All hosts are on.
	steady func(r *race)
	// byHand does what a person has to do after the loss of n1. nil = nothing.
	byHand func(r *race)
	// standby waits until a host can get the mastership by a switchover. nil = there is none.
	standby func(c *cluster, n *node)
}

var rivals = []rival{
	relevoRival,
	{name: "relevo, hot standby", setUp: raceRelevo(options{hot: true}), steady: steadyHot, standby: (*cluster).waitHot},
	{name: "relevo, hot standby, lease of 3 s", setUp: raceRelevo(options{hot: true, ttl: 3 * time.Second}), steady: steadyHot, standby: (*cluster).waitHot},
	etcdRival,
	{name: "2 × kine on S3, keepalived", setUp: raceS3, steady: steadyS3},
	{name: "1 server, backup put back by hand", setUp: raceBackup, steady: steadyBackup, byHand: restoreBackup},
}

var (
	relevoRival = rival{name: "relevo", setUp: raceRelevo(options{}), steady: steadyRelevo, standby: func(c *cluster, _ *node) { c.waitReady(2*time.Minute, "", 0) }}
	etcdRival   = rival{name: "3 × etcd, keepalived", setUp: raceEtcd, steady: steadyEtcd}
)

func raceRelevo(o options) func(*race) {
	o.small, o.extra = true, "max_failovers: 100\n"
	return func(r *race) { r.c.setUp(o, debFile(r.c.t, version)) }
}

func steadyHot(r *race) {
	steadyRelevo(r)
	r.c.waitHot(r.c.nodes[1])
}

// steadyRelevo makes n1 the master again, as it was at the start.
func steadyRelevo(r *race) {
	c := r.c
	if s := c.waitMaster(2*time.Minute, "", 0); s.Master.Node != "n1" {
		c.waitReady(2*time.Minute, "", 0)
		_, err := c.nodes[0].Run(within(c.t, 2*time.Minute), "relevo", "switchover", "--to", "n1")
		ok(c.t, err)
	}
	c.waitReady(2*time.Minute, "n1", 0)
	c.waitSteady(2 * time.Minute)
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
		state := "MASTER"
		if i > 0 {
			state = "BACKUP"
		}
		ok(t, n.WriteFile(ctx, "/etc/keepalived/keepalived.conf", fmt.Appendf(nil, keepalivedConf, state, 101-i), 0o644))
		ok(t, n.WriteFile(ctx, "/etc/keepalived/check_apiserver.sh", []byte(checkAPIServer), 0o755))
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
		ok(t, n.CopyIn(within(t, time.Minute), etcd, "/usr/local/bin/etcd", 0o755))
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

const s3Unit = `[Service]
Environment=ROOT_ACCESS_KEY=race ROOT_SECRET_KEY=race-secret
ExecStart=/usr/local/bin/versitygw --quiet --port :7070 posix /var/lib/s3
Restart=always

[Install]
WantedBy=multi-user.target
`

// raceS3 keeps the datastore in a bucket on n3.
func raceS3(r *race) {
	r.boot()
	t, store := r.c.t, r.c.nodes[2]
	server, kine, err := hosts.S3Rival(t.Context(), os.Stderr)
	ok(t, err)
	ctx := within(t, 10*time.Minute)
	ok(t, store.CopyIn(ctx, server, "/usr/local/bin/versitygw", 0o755))
	ok(t, store.WriteFile(ctx, "/etc/systemd/system/s3.service", []byte(s3Unit), 0o600))
	_, err = store.Script(ctx, "mkdir -p /var/lib/s3/kine; systemctl daemon-reload; systemctl enable -q --now s3")
	ok(t, err)
	r.serve(r.c.nodes[:2], func(n *node) string {
		ok(t, n.CopyIn(ctx, kine, "/usr/local/bin/kine-s3", 0o755))
		return fmt.Sprintf("/usr/local/bin/kine-s3 --endpoint t4:///var/lib/t4?node-id=%s --s3-bucket kine --s3-endpoint http://%s:7070 --s3-access-key race --s3-secret-key race-secret "+
			"--peer-bind-address 0.0.0.0:3380 --peer-advertise-address %s:3380 --metrics-bind-address 0 --listen-address 127.0.0.1:2379", n.Name, store.IP, n.IP)
	})
}

// steadyS3 makes n1 the leader, like steadyEtcd.
func steadyS3(r *race) {
	n1, n2, store := r.c.nodes[0], r.c.nodes[1], r.c.nodes[2]
	r.waitVirtualIP(n1)
	r.waitAPI(n2)
	leads := func(ctx context.Context, name string) error {
		lock, err := store.ReadFile(ctx, "/var/lib/s3/kine/leader-lock")
		if err == nil && !strings.Contains(string(lock), `"`+name+`"`) {
			err = fmt.Errorf("the lock is %s", lock)
		}
		return err
	}
	if ctx := within(r.c.t, 3*time.Minute); leads(ctx, "n1") != nil {
		_, err := n2.Run(ctx, "systemctl", "stop", "kine")
		ok(r.c.t, err)
		ok(r.c.t, hosts.Until(ctx, "n1 to lead", func(ctx context.Context) error { return leads(ctx, "n1") }))
		_, err = n2.Run(ctx, "systemctl", "start", "kine")
		ok(r.c.t, err)
	}
	r.waitAPI(n1)
	r.waitAPI(n2)
}

// raceBackup has the control plane on n1, and its programs, identity and backup on n2.
func raceBackup(r *race) {
	r.boot()
	t, c := r.c.t, r.c
	var err error
	c.kube, err = c.lab.InstallKube(within(t, 10*time.Minute), c.hostsOf(c.nodes[:2]...)...)
	ok(t, err)
	r.copyFiles(within(t, time.Minute), c.nodes[0], c.nodes[1], hosts.Identity...)
	r.takeVirtualIP(c.nodes[0])
}

func (r *race) takeVirtualIP(n *node) {
	_, err := n.Script(within(r.c.t, 10*time.Second), fmt.Sprintf("ip address add %s/%d dev eth0; arping -c 2 -A -I eth0 %[1]s >/dev/null", hosts.VIP, hosts.Prefix))
	ok(r.c.t, err)
}

// steadyBackup moves the control plane back to n1 with its data if it is on n2, and makes a backup.
func steadyBackup(r *race) {
	t, n1, n2 := r.c.t, r.c.nodes[0], r.c.nodes[1]
	ctx := within(t, 5*time.Minute) // an API server waits a minute for clients that watch, and is stopped twice
	const stop = "systemctl stop kube-apiserver kine"
	if state, _ := n2.UnitState(ctx, hosts.Units[0]); state == "active" {
		_, err := n2.Script(ctx, stop+"; ip address del "+hosts.VIP+"/24 dev eth0")
		ok(t, err)
		_, err = n1.Script(ctx, stop+"; rm -f "+hosts.Datastore+"*")
		ok(t, err)
		r.copyFiles(ctx, n2, n1, "/var/lib/kine")
		r.takeVirtualIP(n1)
		_, err = n1.Run(ctx, "systemctl", "start", "kine", "kube-apiserver")
		ok(t, err)
	}
	r.waitAPI(n1)
	// A copy of the files while nobody writes.
	_, err := n1.Script(ctx, stop)
	ok(t, err)
	_, err = n2.Script(ctx, "rm -rf /var/lib/kine")
	ok(t, err)
	r.copyFiles(ctx, n1, n2, "/var/lib/kine")
	_, err = n1.Run(ctx, "systemctl", "start", "kine", "kube-apiserver")
	ok(t, err)
	r.waitAPI(n1)
}

// restoreBackup starts the control plane on n2, on the copy. It takes no time to notice the loss or
// to type.
func restoreBackup(r *race) {
	r.takeVirtualIP(r.c.nodes[1])
	_, err := r.c.nodes[1].Run(within(r.c.t, time.Minute), "systemctl", "start", "kine", "kube-apiserver")
	ok(r.c.t, err)
}
