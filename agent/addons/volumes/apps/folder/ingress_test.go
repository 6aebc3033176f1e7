package folder

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
)

func TestCatalogueBehindIngress(t *testing.T) {
	for name, want := range map[string]struct{ nodePorts, backend string }{
		"adguard":    {"[]", `"adguard","port":{"number":80}`},
		"copyparty":  {"[]", `"copyparty","port":{"number":80}`},
		"dokuwiki":   {"[]", `"dokuwiki","port":{"number":80}`},
		"etherpad":   {"[]", `"etherpad","port":{"number":80}`},
		"pigallery2": {"[]", `"pigallery2","port":{"number":80}`},
		"gitea":      {"[30022]", `"relevo-web","port":{"number":3000}`},
		"syncthing":  {"[30220 30220]", `"relevo-web","port":{"number":8384}`},
	} {
		f, err := Shelf{Catalogue: catalogue}.Find(name)
		if err != nil || !f.HTTPS {
			t.Fatalf("%s has no HTTPS: %v", name, err)
		}
		sum := f.Checksum()
		objects := f.Render(nil, plan.Address{Scheme: "https", Host: "at", Port: plan.HTTPSPort, Domains: true}, "10.0.0.5", "traefik")
		var nodePorts []int
		for _, object := range objects {
			for _, port := range object.NodePorts() {
				nodePorts = append(nodePorts, port.NodePort)
			}
			// Kubernetes would choose a node port for a port without one.
			if parsed, _ := object.decode(); parsed.Spec.Type == "NodePort" && len(object.NodePorts()) != len(parsed.Spec.Ports) {
				t.Errorf("%s: %s has a port without a node port", name, object.Ref())
			}
		}
		if fmt.Sprint(nodePorts) != want.nodePorts || f.Checksum() != sum {
			t.Errorf("%s has the node ports %v, or its folder has changed", name, nodePorts)
		}
		text, _ := json.Marshal(objects)
		for _, part := range []string{
			`"service":{"name":` + want.backend, `"APP_URL":"https://at.local"`, `router.tls":"true"`, `"relevo.dev/domains":"true"`,
			`"tls":[{"hosts":["at.local"],"secretName":"relevo-tls"}]`,
		} {
			if !strings.Contains(string(text), part) {
				t.Errorf("%s lacks %s", name, part)
			}
		}
		if strings.Contains(string(text), "relevo.dev/ports") {
			t.Errorf("%s announces the port that it has lost", name)
		}
	}
}

func TestOtherPortsStayAnnounced(t *testing.T) {
	for listed, want := range map[string]string{
		"":          "map[relevo.dev/host:at relevo.dev/ports:]",
		"3000, ssh": "map[relevo.dev/host:at relevo.dev/ports:ssh]",
		"http":      "map[relevo.dev/publish:false]",
	} {
		announced := map[string]any{"relevo.dev/host": "at", "relevo.dev/ports": listed}
		if got := fmt.Sprint(announcementWithout(announced, Port{Name: "http", Port: 3000})); got != want {
			t.Errorf("%q: %s", listed, got)
		}
	}
}

func TestHTTPSNeedsWebPort(t *testing.T) {
	info, manifests := example(t)
	for old, other := range map[string]string{"name: http,": "name: ssh,", "type: NodePort": "type: LoadBalancer"} {
		if _, mistakes := readTexts(info+"https: true\n", strings.Replace(manifests, old, other, 1)); !strings.Contains(fmt.Sprint(mistakes), "https: the first nodePort") {
			t.Errorf("with %s: %q", other, mistakes)
		}
	}
}
