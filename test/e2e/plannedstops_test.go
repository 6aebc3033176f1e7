//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// appendScript is a CGI program of the wiki. It answers when it has appended its query to a log.
const appendScript = `#!/bin/sh
echo "$QUERY_STRING" >>/www/pages/log && printf 'Content-Type: text/plain\r\n\r\nwritten'
`

// wikiWriter is a client on the LAN that writes numbers to the wiki, one at a time.
type wikiWriter struct {
	lab  *autoLab
	stop func()

	mu           sync.Mutex
	acknowledged []string
	last         time.Time // of the newest of them
	longestGap   time.Duration
}

// startWikiWriter returns when the first write is acknowledged. on has the wiki.
func (l *autoLab) startWikiWriter(t *testing.T, on *node) *wikiWriter {
	const pages = wikiData + "/pages-wiki-0/"
	ok(t, on.WriteFile(stepContext(t), pages+"append", []byte(appendScript), 0o755))
	on.must(t, "rm -f "+pages+"log")
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	w := &wikiWriter{lab: l, stop: func() {
		cancel()
		running.Wait()
	}}
	t.Cleanup(w.stop)
	running.Go(func() {
		for n, tick := 0, time.Tick(100*time.Millisecond); ctx.Err() == nil; <-tick {
			n++
			w.write(ctx, strconv.Itoa(n))
		}
	})
	w.waitWrite(t)
	return w
}

func (w *wikiWriter) write(ctx context.Context, number string) {
	ctx, cancel := context.WithTimeout(ctx, hosts.Stretch(time.Second))
	defer cancel()
	if got, err := w.lab.visitor("", "").request(ctx, http.MethodGet, wikiURL+"cgi-bin/append?"+number, ""); err != nil || got != "written" {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.last.IsZero() {
		w.longestGap = max(w.longestGap, time.Since(w.last))
	}
	w.last = time.Now()
	w.acknowledged = append(w.acknowledged, number)
}

// waitWrite waits until another write is acknowledged.
func (w *wikiWriter) waitWrite(t *testing.T) {
	t.Helper()
	since := time.Now()
	ok(t, hosts.Until(within(t, 5*time.Minute), "a write to the wiki", func(context.Context) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.last.Before(since) {
			return fmt.Errorf("%d are acknowledged, the last at %s", len(w.acknowledged), w.last.Format(time.TimeOnly))
		}
		return nil
	}))
}

// end stops the client after one more write, and returns the acknowledged writes that the data on a host lacks.
func (w *wikiWriter) end(t *testing.T, on *node) (lost []string) {
	t.Helper()
	w.waitWrite(t)
	w.stop()
	stored := strings.Fields(on.must(t, "cat "+wikiData+"/pages-wiki-0/log"))
	lost = slices.DeleteFunc(slices.Clone(w.acknowledged), func(number string) bool { return slices.Contains(stored, number) })
	t.Logf("%d of %d acknowledged writes are lost, and the longest gap was %.1f s", len(lost), len(w.acknowledged), w.longestGap.Seconds())
	return lost
}

// checkReturn checks that the wiki is protected on its host again, with all that a client has written.
func (l *autoLab) checkReturn(t *testing.T, host *node, w *wikiWriter) {
	t.Helper()
	l.waitServing(t, host)
	if now := l.waitArmed(t).host; now != host {
		t.Fatalf("the wiki is on %s, and was on %s", now.Name, host.Name)
	}
	if lost := w.end(t, host); len(lost) > 0 {
		t.Errorf("the writes %q are lost", lost)
	}
}

// drainAndReboot does what kured does: it drains the wiki's host, reboots it at once, and uncordons it after the boot.
func (l *autoLab) drainAndReboot(t *testing.T) {
	r := l.waitArmed(t)
	kubectl, err := hosts.Kubectl(t.Context(), os.Stderr)
	ok(t, err)
	ok(t, r.host.CopyIn(stepContext(t), kubectl, "/root/kubectl", 0o755))
	ok(t, r.host.WriteFile(stepContext(t), "/root/kubeconfig", []byte(r.master.must(t, "relevo kubernetes config")), 0o600))
	const asAdmin = "/root/kubectl --kubeconfig /root/kubeconfig "
	r.host.shortenShutdown(t)
	w := l.startWikiWriter(t, r.host)
	boot := r.host.must(t, bootID)
	r.host.must(t, "systemd-run --quiet sh -c '"+asAdmin+"drain "+r.host.Name+" --force --ignore-daemonsets --delete-emptydir-data && systemctl reboot'")
	l.waitServing(t, r.second)
	l.checkOneInstance(t)
	l.waitRebooted(t, r.host, boot)
	r.master.waitProtected(t, "the wiki to stay away from the cordon", func(a api.App) bool { return a.Work == nil && a.Home == r.host.Name })
	r.host.waitPrints(t, asAdmin+"uncordon "+r.host.Name, "uncordoned")
	l.checkReturn(t, r.host, w)
}

// shutDownMaster shuts the wiki's host down without a drain, while that is the master too.
func (l *autoLab) shutDownMaster(t *testing.T) {
	l.makeMaster(t, l.waitArmed(t).host)
	r := l.waitArmed(t)
	r.host.shortenShutdown(t)
	w := l.startWikiWriter(t, r.host)
	ok(t, r.host.Shutdown(within(t, 4*time.Minute)))
	l.voter().waitPrints(t, "relevo volume | tr -s ' \n' ' '", "by itself once "+r.host.Name+" is overdue")
	copied := strings.Fields(r.second.must(t, "cat "+wikiData+".new/pages-wiki-0/log"))
	w.mu.Lock()
	last := w.acknowledged[len(w.acknowledged)-1]
	w.mu.Unlock()
	if !slices.Contains(copied, last) {
		t.Errorf("the copy lacks the last write, %s", last)
	}
	ok(t, r.host.Boot(within(t, 3*time.Minute)))
	l.checkReturn(t, r.host, w)
}

// rebootByRelevo has the wiki move away and back.
func (l *autoLab) rebootByRelevo(t *testing.T) {
	r := l.waitArmed(t)
	r.host.shortenShutdown(t)
	l.voter().types(t, "reboot --dry-run "+r.host.Name, 0, "moves to "+r.second.Name+" and back, without loss: wiki")
	l.voter().types(t, "reboot --dry-run --no-move "+r.host.Name, 0, "is down meanwhile")
	w := l.startWikiWriter(t, r.host)
	l.voter().runsJob(t, "reboot -y "+r.host.Name, func() {
		l.waitServing(t, r.second)
		l.checkOneInstance(t)
	})
	if a, err := l.voter().protected(t.Context()); err != nil || a.Board != r.host.Name || !a.AutoFailover.Ready {
		t.Errorf("the job has ended with %+v: %v", a, err)
	}
	l.checkReturn(t, r.host, w)
}
