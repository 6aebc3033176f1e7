//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
)

// homeService is a release of the chart "service", in a namespace of the same name.
type homeService struct {
	name     string
	port     int
	obstacle string // in its forecast; "" = it is said to fail over
}

var homeServices = []homeService{
	{"plain", 30100, ""},
	{"cron", 30101, ""},
	{"crash", 30102, ""},
	{"surprise", 30103, ""}, // It starts on no other host, which nothing tells beforehand.
	{"zigbee", 30104, "needs /dev/ttyUSB0"},
	{"films", 30105, "needs /srv/films"},
	{"built", 30106, "cannot pull"},
	{"large", 30107, "MB of memory"},
	{"dns", 30108, "this very DNS server"},
	{"pinned", 30109, "pinned by its nodeSelector"},
}

func (s homeService) survives() bool { return s.obstacle == "" && s.name != "surprise" }

// household has all homeServices on one host, and their copies on another.
type household struct {
	*autoLab
	home, second *node
}

// TestHousehold takes the host of ten protected namespaces away. Each forecast has to come true, and when the host is
// back every service has to run, with no command typed.
func TestHousehold(t *testing.T) {
	t.Parallel()
	for r, role := range []string{"worker", "master"} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			h := newHousehold(t, map[string]int{"master": 0, "worker": 3}[role])
			for i, fault := range []string{"cable", "power", "disk"} {
				if isDealt(i, r, 2) && !t.Failed() {
					h.run(fault, func(t *testing.T) { h.round(t, fault) })
				}
			}
		})
	}
}

func newHousehold(t *testing.T, home int) *household {
	bare := newBareCluster(t, hosts.Options{CardMB: 6000, Apps: true, Charts: true})
	bare.n4Works = true
	if hosts.RealK3s() != "" { // The built image is a pulled one under another name, which a kubelet since 1.35 pulls again.
		const setting = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nimagePullCredentialsVerificationPolicy: NeverVerify\n"
		ok(t, bare.nodes[home].WriteFile(t.Context(), hosts.K3sDir+"/agent/etc/kubelet.conf.d/50-images.conf", []byte(setting), 0o644))
	}
	charts := deployForCharts(t, bare)
	h := &household{autoLab: &autoLab{bareCluster: bare}, home: bare.nodes[home], second: bare.nodes[2]}
	h.explainFailure(t)
	h.home.must(t, `mkdir /srv/films; touch /srv/films/one
echo 'L /dev/ttyUSB0 - - - - /dev/null' >/etc/tmpfiles.d/stick.conf; systemd-tmpfiles --create stick.conf`)
	h.second.must(t, "rm -f /etc/resolv.conf; echo nameserver "+hosts.VIP+" >/etc/resolv.conf")
	var second kube.APINode
	ok(t, json.Unmarshal([]byte(h.kubeDo(t, http.MethodGet, "/api/v1/nodes/"+h.second.Name, "")), &second))
	memory := fmt.Sprint(kube.Quantity(second.Status.Allocatable.Memory)*6/10>>20, "Mi")
	h.kubeDo(t, http.MethodPost, "/api/v1/namespaces/default/pods", fmt.Sprintf(`{"metadata": {"name": "hog"}, "spec": {"nodeName": %q,
		"containers": [{"name": "hog", "image": %q, "command": ["sleep", "1d"], "resources": {"requests": {"memory": %q}}}]}}`, h.second.Name, hosts.Busybox, memory))

	h.cordonOthers(t, true)
	for _, s := range homeServices {
		charts.console.must(t, fmt.Sprintf("helm --kubeconfig /root/.kube/config install %s /root/charts/service -n %[1]s --create-namespace --set image=%s,port=%d,home=%s,memory=%s",
			s.name, hosts.Busybox, s.port, h.home.Name, memory))
	}
	h.home.waitPrints(t, "$(command -v ctr || echo k3s ctr) -n k8s.io images tag "+hosts.Busybox+" docker.io/library/built:1 || true", "built:1")
	for _, s := range homeServices {
		h.waitObject(t, "/api/v1/namespaces/"+s.name+"/pods?labelSelector=app=web", `"phase":"Running"`, true)
	}
	h.cordonOthers(t, false)
	for _, s := range homeServices {
		h.second.repeat(t, fmt.Sprintf("volume protect %s -y --copy-on %s --auto-failover=%v", s.name, h.second.Name, s.name != "pinned"), whileVolumeIsBusy, whileHostIsAway)
	}
	h.second.waitPrints(t, "relevo status | tr -s ' \n' ' '", "the Service dns/dns answers at the virtual IP only")
	return h
}

func (h *household) cordonOthers(t *testing.T, cordoned bool) {
	for _, n := range h.nodes {
		if n != h.home {
			h.kubeDo(t, http.MethodPatch, "/api/v1/nodes/"+n.Name, fmt.Sprintf(`{"spec": {"unschedulable": %v}}`, cordoned))
		}
	}
}

// waitAll waits until what relevo says of each service meets a condition.
func (h *household) waitAll(t *testing.T, what string, is func(homeService, api.App) bool) {
	t.Helper()
	ok(t, hosts.Until(within(t, 4*time.Minute), what, func(ctx context.Context) error {
		var all api.Volumes
		if err := h.second.ask(ctx, &all, "volume"); err != nil {
			return err
		}
		var errs []error
		for _, s := range homeServices {
			i := slices.IndexFunc(all.Namespaces, func(a api.App) bool { return a.Name == api.NamespaceApp(s.name) })
			if i < 0 {
				return fmt.Errorf("%s is not listed", s.name)
			}
			if !is(s, all.Namespaces[i]) {
				text, _ := json.Marshal(all.Namespaces[i])
				errs = append(errs, errors.New(string(text)))
			}
		}
		if errs != nil {
			h.sleep(t, 2*time.Second) // The list is costly.
		}
		return errors.Join(errs...)
	}))
}

func (h *household) url(s homeService) string {
	return fmt.Sprintf("http://%s:%d/text", h.second.IP, s.port)
}

func (h *household) waitText(t *testing.T, s homeService, want string) error {
	return hosts.Until(within(t, 5*time.Minute), s.name+" to serve "+want, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		got, err := h.visitor("", "").request(ctx, http.MethodGet, h.url(s), "")
		if err == nil && strings.TrimSpace(got) != want {
			return fmt.Errorf("it serves %q", got)
		}
		return err
	})
}

func (h *household) write(t *testing.T, s homeService, text string) {
	h.home.must(t, fmt.Sprintf("f=/var/lib/relevo-apps/ns.%s/data/data/text; echo %s >$f; sync -f $f", s.name, text))
}

// arm brings all services home with a text, and waits for their forecasts.
func (h *household) arm(t *testing.T, text string) {
	h.waitMasterOnAll(5*time.Minute, "", 0, true)
	h.makeMaster(t, h.nodes[0])
	h.waitAll(t, "all to be at home", func(s homeService, a api.App) bool {
		if a.Board != h.home.Name && (a.Work == nil || a.Work.Verb != api.VerbAppMove) {
			// The command would wait for the pod that crashes. A refused order is given again.
			t.Logf("%s is ordered home: error %v", s.name, h.second.beginOn(stepContext(t), s.name, api.VerbAppMove, api.AppSpec{On: h.home.Name}))
		}
		return a.Board == h.home.Name
	})
	for _, s := range homeServices {
		h.write(t, s, text)
		ok(t, h.waitText(t, s, text))
		if s.obstacle == "" {
			h.second.repeat(t, "volume copy "+s.name+" --accept-loss --copy-on "+h.second.Name, afterOutage)
		}
	}
	h.waitAll(t, "the forecasts", func(s homeService, a api.App) bool {
		if a.AutoFailover == nil {
			return strings.Contains(strings.Join(a.Warnings, "\n"), s.obstacle) && a.CopyBoard != ""
		}
		return a.AutoFailover.Ready == (s.obstacle == "") && strings.Contains(a.AutoFailover.Why, s.obstacle)
	})
	listed := h.audit(t)
	for _, s := range homeServices {
		if forecast := listed[s.name+"/"+s.name].Forecast; (forecast.Outcome == api.OutcomeStaysDown) != (s.obstacle != "") {
			t.Errorf("the forecast for %s is %+v", s.name, forecast)
		}
	}
}

func (h *household) audit(t *testing.T) map[string]api.WorkloadStatus {
	urls := serviceURLs{}
	for _, s := range homeServices {
		urls[s.name+"/"+s.name] = h.url(s)
	}
	defer h.second.says(t, "status")
	return h.auditWorkloads(t, h.second, urls)
}

func (h *household) round(t *testing.T, fault string) {
	h.arm(t, fault)
	for _, s := range homeServices {
		if !s.survives() {
			h.write(t, s, "uncopied-"+fault)
		}
	}
	// The CronJob's next pod is to be assigned to a host that has just been lost.
	h.sleep(t, time.Duration(117-time.Now().Second())%60*time.Second)
	began := time.Now()
	switch fault {
	case "power":
		h.powerOff(h.home)
	case "cable":
		setCables(t, (*hosts.Host).LinkDown, h.home)
	case "disk":
		ok(t, h.home.DropCard())
	}
	var wg sync.WaitGroup
	for _, s := range homeServices {
		if s.survives() {
			wg.Go(func() {
				if err := h.waitText(t, s, fault); err != nil {
					t.Error(err)
					return
				}
				t.Logf("%s: %s answers after %.0f s", t.Name(), s.name, time.Since(began).Seconds())
			})
		}
	}
	wg.Wait()
	h.waitAll(t, "the forecasts to come true, and new copies", func(s homeService, a api.App) bool {
		if s.obstacle != "" {
			return a.Board == h.home.Name
		}
		return a.Board == h.second.Name && a.CopyBoard != "" && a.CopyBoard != h.home.Name
	})
	h.audit(t)

	if fault == "disk" {
		h.powerOff(h.home)
		ok(t, h.home.RepairCard(stepContext(t)))
	}
	if fault != "cable" {
		ok(t, h.home.Boot(within(t, 2*time.Minute)))
	}
	setCables(t, (*hosts.Host).LinkUp, h.home)
	for _, s := range homeServices {
		want := fault
		if !s.survives() {
			want = "uncopied-" + fault
		}
		ok(t, h.waitText(t, s, want))
	}
	h.audit(t)
}
