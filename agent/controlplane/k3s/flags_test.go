package k3s

import "testing"

// TestFlagsOfNewerServers: the keys that k3s 1.37 has for its server alone end its agent, and its variables are read.
func TestFlagsOfNewerServers(t *testing.T) {
	for _, flag := range []string{"write-kubeconfig-name", "supervisor-port", "apiserver-port", "apiserver-bind-address", "helm-controller-arg", "etcd-snapshot-reconcile-interval",
		"etcd-snapshot-restrictions"} {
		s, err := Read(host(t, map[string]string{own: flag + ": 1\n"}), run("agent"))
		if err != nil {
			t.Fatal(err)
		}
		if s.AgentExitReason("k3s-agent.service") == "" {
			t.Errorf("the agent is taken to start with %s", flag)
		}
	}
	s, err := Read(host(t, map[string]string{
		own:               "helm-controller-arg: [\"a=b,c\", d]\n",
		"etc/default/k3s": "K3S_SUPERVISOR_PORT=9345\nK3S_APISERVER_PORT=6445\nK3S_APISERVER_BIND_ADDRESS=::1\nK3S_KUBECONFIG_NAME=home\n",
	}), run("server"))
	if err != nil {
		t.Fatal(err)
	}
	for flag, want := range map[string]string{"supervisor-port": "9345", "apiserver-port": "6445", "apiserver-bind-address": "::1", "write-kubeconfig-name": "home"} {
		if got := s.Get(flag); got != want {
			t.Errorf("%s is %q, want %q", flag, got, want)
		}
	}
	if got := s.All("helm-controller-arg"); len(got) != 2 {
		t.Errorf("helm-controller-arg is %q", got)
	}
}
