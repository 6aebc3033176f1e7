package controlplane

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/config"
)

// TestImages: a standby that lacks an image of the control plane is not ready, and is told how to get it.
func TestImages(t *testing.T) {
	kept := newKubeadmMaster(t).read
	const all = "r/etcd:1\nr/kube-apiserver:1\nr/kube-controller-manager:1\nr/kube-scheduler:1\n"
	list, fails := strings.Replace(all, "r/etcd:1\n", "r/etcd:10\n", 1), error(nil)
	i := NewInspector(InspectorConfig{Kind: config.KindKubeadm, Port: 6443, Datastore: "/var/lib/etcd", RunImageList: func(context.Context, []string) (string, error) { return list, fails }})
	if got := i.CheckMasterFiles(t.Context(), kept); len(got) != 1 || !got[0].Blocks || !strings.Contains(got[0].What, "r/etcd:1") || !strings.Contains(got[0].Do, "pull r/etcd:1") {
		t.Errorf("without an image: %+v", got)
	}
	list = all
	if got := i.CheckMasterFiles(t.Context(), kept); len(got) != 0 {
		t.Errorf("with all images: %+v", got)
	}
	i = NewInspector(InspectorConfig{Kind: config.KindKubeadm, Port: 6443, Datastore: "/var/lib/etcd", RunImageList: func(context.Context, []string) (string, error) { return "", errors.New("no runtime") }})
	if got := i.CheckMasterFiles(t.Context(), kept); len(got) != 1 || got[0].Blocks || !strings.Contains(got[0].What, "no runtime") {
		t.Errorf("without a runtime: %+v", got)
	}
}

// TestImagesOfAnotherRuntime: containerd has the images, but the kubelet uses CRI-O.
func TestImagesOfAnotherRuntime(t *testing.T) {
	m := newKubeadmMaster(t)
	m.write("var/lib/kubelet/kubeadm-flags.env", `KUBELET_KUBEADM_ARGS="--container-runtime-endpoint=unix:///run/crio/crio.sock --v 2"`+"\n")
	cfg := m.config()
	cfg.RunImageList = func(_ context.Context, args []string) (string, error) {
		if slices.Contains(args, "unix:///run/crio/crio.sock") {
			return "images: []", nil
		}
		return "r/etcd:1 r/kube-apiserver:1 r/kube-controller-manager:1 r/kube-scheduler:1", nil
	}
	if got := NewInspector(cfg).CheckMasterFiles(t.Context(), m.read); len(got) != 1 || !got[0].Blocks || !strings.Contains(got[0].Do, "crictl --runtime-endpoint unix:///run/crio/crio.sock pull r/etcd:1") {
		t.Errorf("%+v", got)
	}
}
