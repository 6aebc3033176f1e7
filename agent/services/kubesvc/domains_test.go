package kubesvc

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/validation"
)

func TestBalance(t *testing.T) {
	service := func(name string, port int, has ...netip.Addr) Service {
		return Service{Namespace: "default", Name: name, Type: "LoadBalancer", Ports: []ServicePort{{Protocol: "TCP", Port: port}}, LoadBalancer: has}
	}
	local := service("local", 81)
	local.Local = true
	v := View{
		Services:  []Service{service("late", 80), service("web", 80, atVIP.VIP), service("api", 6443, atVIP.VIP), service("new", 82), local},
		Endpoints: []Endpoints{{Service: "default/local", Nodes: []string{"n2", "n3"}}},
		Nodes:     []Node{{Name: "n1", Internal: []netip.Addr{atVIP.Addr}, Ready: true}, {Name: "n2", Internal: []netip.Addr{ip("192.168.1.12")}, Ready: true}, {Name: "n3", Internal: []netip.Addr{ip("192.168.1.13")}}},
	}
	for want, place := range map[string]Place{"api[] local[12] new[100] ": atVIP, "api[] web[11 12] local[12] new[11 12] ": {}} {
		changes, problems := Balance(v, place, []int{6443})
		got := ""
		for _, c := range changes {
			got += strings.ReplaceAll(fmt.Sprint(c.Name, c.Addrs, " "), "192.168.1.", "")
		}
		if got != want || len(problems) != 2 || !strings.Contains(problems[1], "80/TCP belongs to default/web") {
			t.Errorf("%q, want %q; problems: %q", got, want, problems)
		}
	}
	if (Settings{Mode: Balanced}).Wanted(&Service{Type: "LoadBalancer", Class: "other"}) {
		t.Error("a Service of another load balancer is wanted")
	}
}

func TestDomainsAnnotation(t *testing.T) {
	for value, marked := range map[string]bool{" True": true, "false": false, "ture": false} {
		w := readWishes(&Service{Annotations: map[string]string{"relevo.dev/domains": value}})
		if w.marked != marked || w.asked != marked || w.withheld == marked || (len(w.complaints) > 0) != (value == "ture") {
			t.Errorf("%q: %+v", value, w)
		}
	}
}

func FuzzImportName(f *testing.F) {
	f.Add("photos my", "photos")
	f.Add("3D", strings.Repeat("я", 70))
	f.Fuzz(func(t *testing.T, a, b string) {
		x, y := importName(a, "home"), importName(b, "my-home")
		if x == y || len(validation.IsDNS1035Label(x))+len(validation.IsDNS1035Label(y)) > 0 {
			t.Errorf("%q and %q", x, y)
		}
	})
}
