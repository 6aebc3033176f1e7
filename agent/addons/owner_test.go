package addons_test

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
	"relevo.dev/relevo/test/testcluster"
)

const secretPath = "/s3cret"

// owner reads the notifications that arrive at a webhook in the test's network.
type owner struct {
	inbox.Inbox
	w    *testcluster.World
	ip   string
	read int
}

func newOwner(w *testcluster.World, ip string) (o *owner, stop func() error) {
	o = &owner{w: w, ip: ip}
	l, err := w.Net.Listen(ip + ":80")
	if err != nil {
		w.T.Fatal(err)
	}
	server := &http.Server{Handler: o}
	go server.Serve(l)
	return o, server.Close
}

// notified runs a test with a settled cluster that has a target.
func notified(t *testing.T, names string, f func(t *testing.T, w *testcluster.World, o *owner)) {
	founded(t, names, func(t *testing.T, w *testcluster.World) {
		w.Enrolled(len(w.Hosts))
		o, stop := newOwner(w, "10.0.0.200")
		defer stop()
		o.subscribe(w.Hosts[min(1, len(w.Hosts)-1)])
		o.getsNothing(alert.StartupTime + 10*time.Second)
		f(t, w, o)
	})
}

func (o *owner) spec() *api.NotifySpec { return &api.NotifySpec{URL: "http://" + o.ip + secretPath} }

func (o *owner) subscribe(on *testcluster.Host) api.Done {
	o.w.T.Helper()
	done := on.MustOrder(api.Order{Verb: api.VerbNotifyAdd, Notify: o.spec()})
	o.gets(0, "test message")
	return done
}

func (o *owner) unread() []inbox.Message { return o.At(secretPath)[o.read:] }

// next reads one message, which must be fit for a phone.
func (o *owner) next() (n api.Notification) {
	t := o.w.T
	t.Helper()
	if err := json.Unmarshal([]byte(o.unread()[0].Body), &n); err != nil {
		t.Fatal(err)
	}
	o.read++
	if err := inbox.CheckWording(n); err != nil {
		t.Error(err)
	}
	return n
}

// gets waits for the next message, which must match each pattern.
func (o *owner) gets(within time.Duration, patterns ...string) (n api.Notification) {
	t := o.w.T
	t.Helper()
	begin := time.Now()
	o.w.Until(within, "a message with "+strings.Join(patterns, ", "), func() bool { return len(o.unread()) > 0 })
	n = o.next()
	text := string(n.Severity) + " " + n.Message
	t.Logf("after %v: %s", time.Since(begin).Round(time.Second), text)
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(text) {
			t.Fatalf("the message lacks %q", pattern)
		}
	}
	return n
}

func (o *owner) getsNothing(during time.Duration) {
	o.w.T.Helper()
	time.Sleep(during)
	if unread := o.unread(); len(unread) > 0 {
		o.w.T.Fatalf("unexpected: %+v", unread)
	}
}

// cutOff sets whether hosts are unable to reach the owner.
func (o *owner) cutOff(cut bool, hosts ...*testcluster.Host) {
	for _, h := range hosts {
		o.w.Cut(h, &testcluster.Host{IP: o.ip}, cut)
	}
}

func (o *owner) pullCable(h *testcluster.Host, out bool) {
	o.cutOff(out, h)
	o.w.Isolate(h, out)
}

func targetsOf(h *testcluster.Host) api.Notifications {
	list, err := testcluster.Component[*notify.Manager](h).List(h.World.T.Context())
	if err != nil {
		h.World.T.Fatal(err)
	}
	return list
}
