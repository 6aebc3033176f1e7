package agent

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/notify"
	"relevo.dev/relevo/agent/addons/notify/alert"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/inbox"
)

const secretPath = "/s3cret"

// owner reads the notifications that arrive at a webhook in the test's network.
type owner struct {
	inbox.Inbox
	w    *world
	ip   string
	read int
}

func (w *world) newOwner(ip string) (o *owner, stop func() error) {
	o = &owner{w: w, ip: ip}
	l, err := w.net.Listen(ip + ":80")
	if err != nil {
		w.t.Fatal(err)
	}
	server := &http.Server{Handler: o}
	go server.Serve(l)
	return o, server.Close
}

// notified runs a test with a settled cluster that has a target.
func notified(t *testing.T, names string, f func(t *testing.T, w *world, o *owner)) {
	founded(t, names, func(t *testing.T, w *world) {
		w.enrolled(len(w.hosts))
		o, stop := w.newOwner("10.0.0.200")
		defer stop()
		o.subscribe(w.hosts[len(w.hosts)-1])
		o.getsNothing(alert.StartupTime + 10*time.Second)
		f(t, w, o)
	})
}

func (o *owner) spec() *api.NotifySpec { return &api.NotifySpec{URL: "http://" + o.ip + secretPath} }

func (o *owner) subscribe(on *testHost) api.Done {
	o.w.t.Helper()
	done := on.mustOrder(api.Order{Verb: api.VerbNotifyAdd, Notify: o.spec()})
	o.gets(0, "test message")
	return done
}

func (o *owner) unread() []inbox.Message { return o.At(secretPath)[o.read:] }

// gets waits for the next message, which must match each pattern.
func (o *owner) gets(within time.Duration, patterns ...string) (n api.Notification) {
	t := o.w.t
	t.Helper()
	begin := time.Now()
	o.w.until(within, "a message with "+strings.Join(patterns, ", "), func() bool { return len(o.unread()) > 0 })
	if err := json.Unmarshal([]byte(o.unread()[0].Body), &n); err != nil {
		t.Fatal(err)
	}
	o.read++
	text := string(n.Severity) + " " + n.Title + "\n" + n.Message
	t.Logf("after %v: %s", time.Since(begin).Round(time.Second), text)
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(text) {
			t.Fatalf("the message lacks %q", pattern)
		}
	}
	return n
}

func (o *owner) getsNothing(during time.Duration) {
	o.w.t.Helper()
	time.Sleep(during)
	if unread := o.unread(); len(unread) > 0 {
		o.w.t.Fatalf("unexpected: %+v", unread)
	}
}

// cutOff sets whether hosts are unable to reach the owner.
func (o *owner) cutOff(cut bool, hosts ...*testHost) {
	for _, h := range hosts {
		o.w.cut(h, &testHost{ip: o.ip}, cut)
	}
}

func (o *owner) pullCable(h *testHost, out bool) {
	o.cutOff(out, h)
	o.w.isolate(h, out)
}

func (h *testHost) targets() api.Notifications {
	list, err := component[*notify.Manager](h).List(h.w.t.Context())
	if err != nil {
		h.w.t.Fatal(err)
	}
	return list
}
