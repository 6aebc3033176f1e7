package main

import (
	"fmt"
	"os"
	"path/filepath"
)

// runPods runs a program beside the containerd of a test host. Only hosts that are to run pods have it.
const runPods = "/usr/local/lib/run-pods"

func hasPods() bool {
	_, err := os.Stat(runPods)
	return err == nil
}

// startControllers starts upstream's controller manager and scheduler. k3s with SQLite elects no leader, either.
func (o *options) startControllers(died chan<- error) error {
	tls := filepath.Join(o.serverDir(), "tls")
	both := []string{"--kubeconfig=" + o.adminFile, "--leader-elect=false", "--secure-port=0"}
	_, err := o.child(died, "kube-controller-manager", append(both, "--service-account-private-key-file="+tls+"/service.current.key", "--root-ca-file="+tls+"/server-ca.crt")...)
	if err == nil {
		_, err = o.child(died, "kube-scheduler", both...)
	}
	return err
}

const nodeKubeconfig = `{"apiVersion": "v1", "kind": "Config", "current-context": "a", "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
"clusters": [{"name": "a", "cluster": {"server": %q, "certificate-authority": "server-ca.crt"}}], "users": [{"name": "a", "user": {"token": %q}}]}`

// kubeletConfig leaves the disk alone: test hosts see that of their machine. The kubelet serves logs to anybody in
// the lab, because this stand-in gives its agents no client CA.
const kubeletConfig = `{"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "failSwapOn": false,
"authentication": {"anonymous": {"enabled": true}}, "authorization": {"mode": "AlwaysAllow"},
"evictionHard": {"memory.available": "10Mi"}, "imageGCHighThresholdPercent": 100}`

// startKubelet starts upstream's kubelet and kube-proxy.
func (o *options) startKubelet(died chan<- error, server string) error {
	_, _, secret := splitToken(o.token)
	login, config := filepath.Join(o.dataDir, "agent", "kubelet.kubeconfig"), filepath.Join(o.dataDir, "agent", "kubelet.json")
	err := write(login, fmt.Appendf(nil, nodeKubeconfig, server, secret), 0o600)
	if err == nil {
		err = write(config, []byte(kubeletConfig), 0o600)
	}
	if err == nil {
		kubelet := []string{"/usr/local/bin/kubelet", "--kubeconfig=" + login, "--config=" + config, "--hostname-override=" + o.nodeName}
		_, err = o.child(died, runPods, append(kubelet, o.kubeletArgs...)...)
	}
	if err == nil {
		_, err = o.child(died, runPods, "/usr/local/bin/kube-proxy", "--kubeconfig="+login, "--cluster-cidr=10.244.0.0/16",
			"--conntrack-max-per-core=0", "--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0")
	}
	return err
}
