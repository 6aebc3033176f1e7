package config

import (
	"strings"
	"testing"
)

func TestSpellOut(t *testing.T) {
	const text = "cluster: home # ours\ncandidate:\n  control_plane: {kind: kubeadm}\n  vip: {address: 10.77.0.100/24, port: 6443}\n"
	live := mustParse(t, text)
	live.Candidate.ControlPlane.Datastore.Path, live.Candidate.ControlPlane.API.URL = "/mnt/ssd/etcd", "https://127.0.0.1:8443"
	spelled, err := SpellOut([]byte(text), "relevo.yaml", live)
	if err != nil {
		t.Fatal(err)
	}
	if cp := mustParse(t, string(spelled)).Candidate.ControlPlane; cp.Datastore.Path != "/mnt/ssd/etcd" || cp.API.URL != "https://127.0.0.1:8443" || !strings.Contains(string(spelled), "# ours") {
		t.Errorf("it is\n%s", spelled)
	}
}
