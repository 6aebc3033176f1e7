package k3s

// flagKind tells how k3s reads the value of a flag, and whether only the server knows the flag.
type flagKind uint8

const (
	boolean    flagKind = 1 << iota
	list                // it may be given several times
	unsplit             // a list whose values are not split at commas
	serverOnly          // `k3s agent` does not know it, and exits
)

// flagKinds lists the flags of `k3s server` and `k3s agent`. A flag that both know and that
// takes one text is left out. Some of the flags exist only in newer releases.
var flagKinds = map[string]flagKind{
	"alsologtostderr": boolean, "debug": boolean, "docker": boolean, "enable-pprof": boolean, "no-flannel": boolean,
	"disable-default-registry-endpoint": boolean, "disable-selinux": boolean, "nonroot-devices": boolean, "prefer-bundled-bin": boolean,
	"protect-kernel-defaults": boolean, "rootless": boolean, "selinux": boolean, "with-node-id": boolean, "disable-apiserver-lb": boolean,

	"airgap-extra-registry": list, "node-external-dns": list, "node-external-ip": list, "node-internal-dns": list, "node-ip": list,
	"kube-proxy-arg": list | unsplit, "kubelet-arg": list | unsplit, "node-label": list | unsplit, "node-taint": list | unsplit,

	"cluster-init": serverOnly | boolean, "cluster-reset": serverOnly | boolean, "disable-agent": serverOnly | boolean, "disable-apiserver": serverOnly | boolean,
	"disable-cloud-controller": serverOnly | boolean, "disable-controller-manager": serverOnly | boolean, "disable-etcd": serverOnly | boolean,
	"disable-helm-controller": serverOnly | boolean, "disable-kube-proxy": serverOnly | boolean, "disable-network-policy": serverOnly | boolean,
	"disable-scheduler": serverOnly | boolean, "embedded-registry": serverOnly | boolean, "etcd-disable-snapshots": serverOnly | boolean,
	"etcd-expose-metrics": serverOnly | boolean, "etcd-s3": serverOnly | boolean, "etcd-s3-insecure": serverOnly | boolean,
	"etcd-s3-skip-ssl-verify": serverOnly | boolean, "etcd-snapshot-compress": serverOnly | boolean, "flannel-external-ip": serverOnly | boolean,
	"flannel-ipv6-masq": serverOnly | boolean, "kine-tls": serverOnly | boolean, "multi-cluster-cidr": serverOnly | boolean,
	"secrets-encryption": serverOnly | boolean, "supervisor-metrics": serverOnly | boolean, "tls-san-security": serverOnly | boolean,

	"cluster-cidr": serverOnly | list, "cluster-dns": serverOnly | list, "disable": serverOnly | list, "no-deploy": serverOnly | list,
	"service-cidr": serverOnly | list, "tls-san": serverOnly | list, "etcd-snapshot-restrictions": serverOnly | list,
	"etcd-arg": serverOnly | list | unsplit, "kube-apiserver-arg": serverOnly | list | unsplit, "kube-cloud-controller-arg": serverOnly | list | unsplit,
	"kube-cloud-controller-manager-arg": serverOnly | list | unsplit, "kube-controller-arg": serverOnly | list | unsplit,
	"kube-controller-manager-arg": serverOnly | list | unsplit, "kube-scheduler-arg": serverOnly | list | unsplit,
	"helm-controller-arg": serverOnly | list | unsplit,

	"advertise-address": serverOnly, "advertise-port": serverOnly, "agent-token": serverOnly, "agent-token-file": serverOnly, "cluster-domain": serverOnly,
	"cluster-reset-restore-path": serverOnly, "datastore-cafile": serverOnly, "datastore-certfile": serverOnly, "datastore-endpoint": serverOnly,
	"datastore-keyfile": serverOnly, "default-local-storage-path": serverOnly, "egress-selector-mode": serverOnly, "etcd-s3-access-key": serverOnly,
	"etcd-s3-bucket": serverOnly, "etcd-s3-bucket-lookup-type": serverOnly, "etcd-s3-config-secret": serverOnly, "etcd-s3-endpoint": serverOnly,
	"etcd-s3-endpoint-ca": serverOnly, "etcd-s3-folder": serverOnly, "etcd-s3-proxy": serverOnly, "etcd-s3-region": serverOnly, "etcd-s3-retention": serverOnly,
	"etcd-s3-secret-key": serverOnly, "etcd-s3-session-token": serverOnly, "etcd-s3-timeout": serverOnly, "etcd-snapshot-dir": serverOnly,
	"etcd-snapshot-name": serverOnly, "etcd-snapshot-retention": serverOnly, "etcd-snapshot-schedule-cron": serverOnly, "flannel-backend": serverOnly,
	"helm-job-image": serverOnly, "https-listen-port": serverOnly, "secrets-encryption-provider": serverOnly, "service-node-port-range": serverOnly,
	"servicelb-namespace": serverOnly, "system-default-registry": serverOnly, "write-kubeconfig": serverOnly, "write-kubeconfig-group": serverOnly,
	"write-kubeconfig-mode": serverOnly, "write-kubeconfig-name": serverOnly, "apiserver-bind-address": serverOnly, "apiserver-port": serverOnly,
	"supervisor-port": serverOnly, "etcd-snapshot-reconcile-interval": serverOnly,
}

var shortNames = map[string]string{"c": "config", "d": "data-dir", "i": "node-ip", "l": "log", "o": "write-kubeconfig", "s": "server", "t": "token"}

// defaults holds the defaults that relevo needs. That of cluster-dns follows from service-cidr.
var defaults = map[string]string{
	"cluster-cidr": "10.42.0.0/16", "cluster-domain": "cluster.local", "config": ConfigFile, "data-dir": DataDir, "egress-selector-mode": "agent",
	"flannel-backend": "vxlan", "https-listen-port": "6443", "service-cidr": "10.43.0.0/16", "tls-san-security": "true",
	"cluster-init": "false", "disable-cloud-controller": "false", "disable-helm-controller": "false", "disable-kube-proxy": "false",
	"disable-network-policy": "false", "embedded-registry": "false", "secrets-encryption": "false",
	"flannel-external-ip": "false", "flannel-ipv6-masq": "false", "secrets-encryption-provider": "aescbc", "supervisor-metrics": "false",
	"disable-apiserver": "false", "disable-controller-manager": "false", "disable-scheduler": "false", "service-node-port-range": "30000-32767", "servicelb-namespace": "kube-system",
	"K3S_FLANNEL_VXLAN_DIRECT_ROUTING": "false", "K3S_FLANNEL_VXLAN_PORT": "8472", "K3S_FLANNEL_VXLAN_VNI": "1",
}

// environmentFlags maps each environment variable to the flag whose value it supplies if the flag is not given.
var environmentFlags = map[string]string{
	"K3S_AGENT_TOKEN": "agent-token", "K3S_AGENT_TOKEN_FILE": "agent-token-file", "K3S_CLUSTER_INIT": "cluster-init",
	"K3S_CLUSTER_RESET": "cluster-reset", "K3S_CLUSTER_SECRET": "cluster-secret", "K3S_DATASTORE_CAFILE": "datastore-cafile",
	"K3S_DATASTORE_CERTFILE": "datastore-certfile", "K3S_DATASTORE_ENDPOINT": "datastore-endpoint", "K3S_DATASTORE_KEYFILE": "datastore-keyfile",
	"K3S_DATA_DIR": "data-dir", "K3S_DEBUG": "debug", "K3S_KUBECONFIG_GROUP": "write-kubeconfig-group", "K3S_KUBECONFIG_MODE": "write-kubeconfig-mode",
	"K3S_KUBECONFIG_OUTPUT": "write-kubeconfig", "K3S_LB_SERVER_PORT": "lb-server-port", "K3S_NODE_NAME": "node-name",
	"K3S_RESOLV_CONF": "resolv-conf", "K3S_SELINUX": "selinux", "K3S_SYSTEM_DEFAULT_REGISTRY": "system-default-registry",
	"K3S_TOKEN": "token", "K3S_TOKEN_FILE": "token-file", "K3S_URL": "server", "K3S_VPN_AUTH": "vpn-auth", "K3S_VPN_AUTH_FILE": "vpn-auth-file",
	"K3S_APISERVER_BIND_ADDRESS": "apiserver-bind-address", "K3S_APISERVER_PORT": "apiserver-port", "K3S_SUPERVISOR_PORT": "supervisor-port",
	"K3S_KUBECONFIG_NAME": "write-kubeconfig-name", "AWS_ACCESS_KEY_ID": "etcd-s3-access-key", "AWS_SECRET_ACCESS_KEY": "etcd-s3-secret-key",
	"AWS_SESSION_TOKEN": "etcd-s3-session-token",
}
