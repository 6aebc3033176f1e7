//go:build e2e

package hosts

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"
)

func TestSlowHost(t *testing.T) {
	t.Parallel()
	lab := NewLab(t, Options{Slow: map[string]Profile{"n1": {Cores: 0.4, MemoryMB: 200}}, BootTimeout: 2 * time.Minute})
	h := must(lab.AddHosts(t.Context(), "n1", "n2"))(t)
	slow, fast := h[0], h[1]
	ok(t, lab.Boot(seconds(t, 120)))
	ok(t, lab.Throttle(seconds(t, 60)))
	if card, _, err := fast.openCard(); err == nil {
		card.Close()
		t.Fatal("the disk of this machine passes for a card")
	}
	for _, pid := range []string{"1", "self"} {
		// In cgroup v1 the limits are in another hierarchy. The cgroup namespace begins at the groups in which the host was started.
		if groups := must(slow.Run(seconds(t, 30), "cat", "/proc/"+pid+"/cgroup"))(t); !HasCgroupV2() && !strings.Contains(groups, ":memory:/\n") {
			t.Errorf("the process %s is outside of the host's limits:\n%s", pid, groups)
		}
	}
	if must(slow.usedMemory())(t) == 0 {
		t.Error("the host's memory is not counted")
	}

	// A command with "+" has other mounts, as the fence does.
	const agent = "[Service]\nType=oneshot\nProtectProc=invisible\nExecStart=cp /proc/sys/kernel/random/boot_id /run/seen\nExecStart=+grep -f /run/seen /proc/sys/kernel/random/boot_id\n"
	bootID := func() string {
		ok(t, slow.WriteFile(seconds(t, 30), "/run/systemd/system/relevo.service", []byte(agent), 0o644))
		return must(slow.Script(seconds(t, 60), "systemctl start relevo; cat /run/seen"))(t)
	}
	boot := bootID()
	must(slow.Script(seconds(t, 60), "echo kept >/srv/synced; sync /srv/synced /srv; echo lost >/srv/unsynced"))(t)
	ok(t, slow.SetSpeed(Stalled))
	ok(t, slow.PowerCut(seconds(t, 60)))
	ok(t, slow.SetSpeed(ClassA1))
	ok(t, slow.Boot(seconds(t, 120)))
	if got := string(must(slow.ReadFile(seconds(t, 30), "/srv/synced"))(t)); got != "kept\n" {
		t.Errorf("the synced file has %q", got)
	}
	if got, err := slow.ReadFile(seconds(t, 30), "/srv/unsynced"); len(got) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the file that was not synced has %q (%v), want it gone or empty", got, err)
	}
	card, device, err := slow.openCard()
	ok(t, err)
	card.Close()
	if got := string(must(os.ReadFile("/sys/dev/block/" + device + "/queue/read_ahead_kb"))(t)); got != "128\n" {
		t.Errorf("after a boot the card reads %q kB ahead, unlike an SD card", got)
	}
	if bootID() == boot {
		t.Errorf("the boot ID is still %q", boot)
	}
}

// TestObserverNegativeControls doubles the virtual IP and the API, in each way that only one probe can see.
func TestObserverNegativeControls(t *testing.T) {
	t.Parallel()
	lab := NewLab(t, Options{})
	h := must(lab.AddHosts(t.Context(), "n1", "n2"))(t)
	ok(t, lab.Boot(seconds(t, 120)))
	for _, h := range h {
		must(h.Run(seconds(t, 30), "ip", "address", "add", VIP+"/32", "dev", "eth0"))(t)
		s := &httptest.Server{Config: &http.Server{Handler: http.NotFoundHandler()}}
		ok(t, h.Do(func() (err error) { s.Listener, err = net.Listen("tcp4", fmt.Sprint(":", APIPort)); return }))
		s.StartTLS()
		defer s.Close()
	}
	for _, c := range []struct{ name, arp, ip, want string }{
		{"silent", "drop", "", ""},
		{"ARP", "accept", "", "the virtual IP [ARP]"},
		{"ping", "drop", "ip protocol icmp accept;", "the virtual IP [ping]"},
		{"TCP", "drop", "ip saddr " + VIP + " ip protocol tcp accept;", "the API's port at the virtual IP [TCP]"},
		{"loopback", "drop", "oif lo accept;", "the API [127.0.0.1]"},
		{"own address", "drop", "ip saddr 10.77.0.2 accept;", "the API [10.77.0.2]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			must(h[1].Run(seconds(t, 30), "nft", fmt.Sprintf(`flush ruleset
table arp t { chain c { type filter hook output priority 0; arp operation reply arp saddr ip %s %s; }; }
table ip t { chain c { type filter hook output priority 0; policy drop; %s }; }`, VIP, c.arp, c.ip)))(t)
			o := must(lab.Observe(&Kube{}, h...))(t)
			waited := Until(seconds(t, 30), "the probes", func(context.Context) error {
				found := o.checkAll()
				o.mu.Lock()
				defer o.mu.Unlock()
				if c.want == "" && len(o.answers[theAPI]) >= 10 || c.want != "" && strings.Contains(fmt.Sprint(found), "n2 answered for "+c.want) {
					return nil
				}
				return fmt.Errorf("they found: %v", found)
			})
			if err := o.Stop(); waited != nil || (err == nil) != (c.want == "") {
				t.Errorf("the observer says %v, want %q: %v\n%s", err, c.want, waited, o)
			}
		})
	}
}
