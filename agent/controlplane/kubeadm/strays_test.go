package kubeadm

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// TestStraysAreHidden: copies of the manifests go with them and do not come back. Other static pods stay.
func TestStraysAreHidden(t *testing.T) {
	p := &Pods{Dir: t.TempDir()}
	folder := filepath.Join(p.Dir, "manifests")
	files := map[string]string{"kube-apiserver.yaml.bak": "kube-apiserver", "etcd-old.yaml": "/usr/local/bin/etcd", "dns.yaml": "dnsmasq", "notes.txt": "]"}
	for _, c := range Components {
		files[c+".yaml"] = c
	}
	if err := os.Mkdir(folder, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, program := range files {
		if err := os.WriteFile(filepath.Join(folder, name), []byte("spec: {hostNetwork: true, containers: [{name: x, command: ["+program+"]}]}"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	seen := func() string {
		names, _ := filepath.Glob(folder + "/[^.]*")
		for i := range names {
			names[i] = filepath.Base(names[i])
		}
		return fmt.Sprint(names)
	}
	if err := p.hideManifests(); err != nil || seen() != "[dns.yaml notes.txt]" {
		t.Errorf("hidden, the kubelet sees %s (%v)", seen(), err)
	}
	if err := p.showManifests(); err != nil || seen() != "[dns.yaml etcd.yaml kube-apiserver.yaml kube-controller-manager.yaml kube-scheduler.yaml notes.txt]" {
		t.Errorf("shown, the kubelet sees %s (%v)", seen(), err)
	}
}
