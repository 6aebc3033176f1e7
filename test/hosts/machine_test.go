//go:build e2e && booted

package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// bringCache spares a machine all building. Arguments: its root, the repository, the cache, and what the tests read
// there. The other entries only have to exist, like the tools that would make them.
const bringCache = `set -e
cd "$1"; source=$2 cache=$3; shift 3
mkdir source
cp -r "$source/go.mod" "$source/test" source/
for entry in "$cache"/*/; do mkdir -p ".$entry"; done
tar -c --exclude='kube-*' --exclude=kubeadm "$@" | tar -x --numeric-owner
ln -s false usr/bin/gcc
ln -s false usr/bin/git
touch usr/include/stdlib.h`

// TestMachineRunsLabs runs tests of this package on Debian 13, which has cgroup v2 alone, while its clock jumps.
func TestMachineRunsLabs(t *testing.T) {
	layers := must(Image(t.Context(), Options{Apps: true, Out: os.Stderr}))(t)
	registry, images, err := appRegistry(t.Context(), os.Stderr)
	ok(t, err)
	lab := NewLab(t, Options{Machine: "pc"})
	pc := must(lab.AddHosts(t.Context(), "pc"))(t)[0]
	cache := must(cacheDir())(t)
	args := []string{pc.dir + "/root", must(repoRoot())(t), cache, registry, images}
	must(lab.sh(t.Context(), bringCache, append(args, strings.Split(layers, ":")...)...))(t)
	ok(t, pc.CopyIn(t.Context(), must(os.Executable())(t), "/root/hosts.test", 0o755))
	ok(t, pc.Boot(t.Context()))

	ended := make(chan error, 1)
	var out string
	go func() {
		var err error
		out, err = pc.Run(t.Context(), "env", "-C", "/source", cacheEnv+"="+cache, debianEnv+"="+suite, kubernetesEnv+"="+os.Getenv(kubernetesEnv), logsEnv+"=/srv/logs",
			"bash", "-o", "pipefail", "-c", "/root/hosts.test -test.v -test.parallel=1 -test.run='^Test(Pod|Limits|LimitsEnd|SlowHost)$' | tee /root/log")
		ended <- err
	}()
	for jump := 24 * time.Hour; ; jump = -jump {
		select {
		case <-time.After(40 * time.Second):
			ok(t, pc.StepClock(seconds(t, 120), jump))
		case err := <-ended:
			if t.Log(strings.ReplaceAll(out, "\n", "\n| ")); err != nil || strings.Count(out, "\n--- PASS") != 4 {
				t.Fatalf("not all four tests have passed: %v", err)
			}
			return
		}
	}
}

// loneKubelet runs one pod without a control plane, now and at each boot.
const loneKubelet = `mkdir /etc/pods
echo '{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"containers": [{"name": "web", "image": "` + Busybox + `",
"command": ["httpd", "-f", "-p", "8080"], "resources": {"limits": {"memory": "64Mi"}}}]}}' >/etc/pods/web.json
cat >/etc/systemd/system/kubelet.service <<EOF
[Unit]
After=containerd.service
[Service]
ExecStart=/usr/local/lib/run-pods /usr/local/bin/kubelet --pod-manifest-path=/etc/pods --fail-swap-on=false --eviction-hard=memory.available<10Mi --image-gc-high-threshold=100
Restart=always
[Install]
WantedBy=multi-user.target
EOF
systemctl enable --now kubelet`

// TestPod checks that a real pod runs, also after a reboot, and that its freezer is seen.
func TestPod(t *testing.T) {
	lab := NewLab(t, Options{Apps: true, BootTimeout: 5 * time.Minute})
	h := must(lab.AddHosts(t.Context(), "n1"))(t)[0]
	ok(t, h.Boot(t.Context()))
	ok(t, h.startContainerd(seconds(t, 300), "pause", loneKubelet))
	pods := lab.ObservePods(8080)
	defer pods.Stop()
	waitFor := func(what string, is func() bool) {
		t.Helper()
		ok(t, Until(seconds(t, 300), what, func(context.Context) error {
			if !is() {
				return errors.New("not yet")
			}
			return nil
		}))
	}
	since := time.Now()
	answers := func() bool { return len(pods.Serving(since)) > 0 }
	waitFor("the pod to answer", answers)

	before := must(h.initPID())(t)
	must(h.Run(seconds(t, 60), "systemd-run", "--on-active=1", "--timer-property=AccuracySec=1", "systemctl", "reboot", "--force", "--force"))(t)
	waitFor("the reboot", func() bool {
		pid, err := h.initPID()
		return err == nil && pid != before
	})
	since = time.Now()
	waitFor("the pod to answer again", answers)

	if h.HasFrozenPod() {
		t.Error("a pod that answers counts as frozen")
	}
	must(h.Script(seconds(t, 60), PodFreezer("httpd -f -p 808[0]")+"echo $frozen >$freezer"))(t)
	waitFor("the pod to freeze", h.HasFrozenPod)
	ok(t, h.PowerCut(seconds(t, 120)))
}

// TestLimits checks that each limit of a slow host takes effect, and outlives a power cut.
func TestLimits(t *testing.T) {
	lab := NewLab(t, Options{Slow: map[string]Profile{"n1": {Cores: 0.5, MemoryMB: 100}}, BootTimeout: 5 * time.Minute})
	h := must(lab.AddHosts(t.Context(), "n1"))(t)[0]
	ok(t, h.Boot(t.Context()))
	ok(t, lab.Throttle(seconds(t, 120)))
	ok(t, h.PowerCut(seconds(t, 120)))
	ok(t, h.Boot(t.Context()))

	ok(t, h.SetSpeed(Speed{WrittenBytes: 1 << 20}))
	begin := time.Now()
	ok(t, h.WriteBulk(seconds(t, 120), 12))
	if took := time.Since(begin); took < 10*time.Second {
		t.Errorf("12 MB took only %v at 1 MB a second", took)
	}
	ok(t, h.SetSpeed(ClassA1))
	if _, err := h.Script(seconds(t, 120), "choom -n 1000 -- dd if=/dev/zero of=/dev/null bs=150M count=1 || exit $?"); !strings.Contains(fmt.Sprint(err), "status 137") {
		t.Errorf("a process above the host's memory was not killed: %v", err)
	}
	if stat := string(must(os.ReadFile(h.cpuGroup + "/cpu.stat"))(t)); strings.Contains(stat, "nr_throttled 0\n") {
		t.Errorf("the host never had to wait for its processor:\n%s", stat)
	}

	// The lab has to end although a process waits for the card.
	must(h.Run(seconds(t, 60), "systemd-run", "dd", "if=/dev/zero", "of=/srv/bulk", "bs=1M", "count=500", "oflag=direct"))(t)
	ok(t, h.SetSpeed(Blocked))
}
