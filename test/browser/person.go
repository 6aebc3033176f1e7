package browser

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// Widths of screens.
const (
	Tablet = 1100
	Phone  = 340
)

// Screen sets the width, and "light" or "dark".
func (b *Browser) Screen(width int, scheme string) {
	b.Call("Emulation.setDeviceMetricsOverride", params{"width": width, "height": 760, "deviceScaleFactor": 1, "mobile": false}, nil)
	b.Call("Emulation.setEmulatedMedia", params{"features": []params{{"name": "prefers-color-scheme", "value": scheme}}}, nil)
}

// Open loads a page anew.
func (b *Browser) Open(url string) {
	b.t.Helper()
	b.navigate("about:blank")
	// A navigation that begins before the last has ended can be aborted.
	b.Wait("location.href == 'about:blank' && document.readyState == 'complete'")
	b.navigate(url)
}

func (b *Browser) navigate(url string) {
	b.t.Helper()
	var out struct{ ErrorText string }
	b.Call("Page.navigate", params{"url": url}, &out)
	if out.ErrorText != "" {
		b.t.Fatalf("open %s: %s", url, out.ErrorText)
	}
}

// Eval returns the value of a script as text.
func (b *Browser) Eval(script string) string {
	b.t.Helper()
	text, err := b.eval(script)
	b.must(err)
	return text
}

func (b *Browser) eval(script string) (string, error) {
	var out struct {
		Result           struct{ Value any }
		ExceptionDetails json.RawMessage
	}
	err := b.call("Runtime.evaluate", params{"expression": script, "awaitPromise": true, "returnByValue": true}, &out)
	if out.ExceptionDetails != nil {
		err = fmt.Errorf("%.80s: %.500s", script, out.ExceptionDetails)
	}
	return fmt.Sprint(out.Result.Value), err
}

// Wait waits until a script is true.
func (b *Browser) Wait(script string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), limit)
	defer cancel()
	if err := hosts.Until(ctx, script, func(context.Context) error {
		is, err := b.eval("Boolean(" + script + ")")
		if err == nil && is != "true" {
			err = fmt.Errorf("it is %s", is)
		}
		return err
	}); err != nil {
		b.t.Fatalf("%v; the page says:\n%.3000s", err, b.Eval("document.body.innerText"))
	}
}

// See waits until the page has a text.
func (b *Browser) See(text string) {
	b.t.Helper()
	b.Wait(fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

// Miss waits until the page does not have a text.
func (b *Browser) Miss(text string) {
	b.t.Helper()
	b.Wait(fmt.Sprintf("!document.body.innerText.includes(%q)", text))
}

// Focus presses Tab until the control with a name has the focus. There is no mouse, so that all tests show that a
// keyboard is enough.
func (b *Browser) Focus(name string) {
	b.t.Helper()
	named := fmt.Sprintf("(e => e != document.body && e.tabIndex >= 0 && (e.ariaLabel ?? (e.labels?.[0] ?? e).textContent).startsWith(%q))", name)
	b.Wait("[...(document.querySelector('dialog[open]') ?? document).querySelectorAll('a, button, input, summary')].some" + named)
	for range 300 {
		if b.Eval(named+"(document.activeElement)") == "true" {
			return
		}
		b.key("Tab", 9, "")
	}
	b.t.Fatalf("the keyboard does not reach %q", name)
}

// Press uses the link or the button with a name.
func (b *Browser) Press(name string) {
	b.t.Helper()
	b.Focus(name)
	// A page learns of a new fragment later, and then moves the focus. That must not come between the next Focus and its key.
	inPage := b.Eval(`document.activeElement.matches('a[href^="#"]')`) == "true"
	if inPage {
		b.Eval("addEventListener('hashchange', () => window.knownHash = location.hash, {once: true}), window.knownHash = location.hash")
	}
	b.key("Enter", 13, "\r")
	if inPage {
		b.Wait("window.knownHash == location.hash")
	}
}

// Type writes into the field with a name.
func (b *Browser) Type(name, text string) {
	b.t.Helper()
	b.Focus(name)
	for _, r := range text {
		b.key(string(r), 0, string(r))
	}
}

// ArrowDown presses that key.
func (b *Browser) ArrowDown() { b.key("ArrowDown", 40, "") }

func (b *Browser) key(name string, code int, text string) {
	for _, event := range []string{"keyDown", "keyUp"} {
		b.Call("Input.dispatchKeyEvent", params{"type": event, "key": name, "windowsVirtualKeyCode": code, "text": text}, nil)
	}
}

// Scripting returns the processor time that the scripts of this page have taken, and that of all its work.
func (b *Browser) Scripting() (scripts, all time.Duration) {
	var out struct {
		Metrics []struct {
			Name  string
			Value float64
		}
	}
	b.Call("Performance.getMetrics", nil, &out)
	took := map[string]time.Duration{}
	for _, m := range out.Metrics {
		took[m.Name] = time.Duration(m.Value * float64(time.Second))
	}
	// What follows an await is not counted as a script.
	return took["TaskDuration"] - took["LayoutDuration"] - took["RecalcStyleDuration"] - took["DevToolsCommandDuration"], took["TaskDuration"]
}

// Findings returns what axe-core finds against accessibility, and whether the page is wider than the screen.
func (b *Browser) Findings() string {
	b.t.Helper()
	if b.Eval("typeof axe") == "undefined" {
		b.Eval(b.axe + ";0")
	}
	return strings.TrimSpace(b.Eval(`axe.run({resultTypes: ['violations'], preload: false}).then(r => r.violations.map(v => v.impact + ' ' + v.id + ': ' + v.nodes[0].html).join('\n') +
		(document.documentElement.scrollWidth > innerWidth ? '\nit is wider than the screen' : ''))`))
}

// Inspect fails on findings, on a dark phone and on a light tablet. With $SCREENSHOTS it saves both in that directory.
func (b *Browser) Inspect(name string) {
	b.t.Helper()
	for _, s := range []struct {
		width        int
		scheme, file string
	}{{Phone, "dark", name + "-phone"}, {Tablet, "light", name}} {
		b.Screen(s.width, s.scheme)
		if found := b.Findings(); found != "" {
			b.t.Errorf("%s:\n%s", s.file, found)
		}
		if dir := os.Getenv("SCREENSHOTS"); dir != "" {
			var shot struct{ Data []byte }
			b.Eval("scrollTo(0, 0)")
			b.Call("Page.captureScreenshot", nil, &shot)
			b.must(os.MkdirAll(dir, 0o755))
			b.must(os.WriteFile(filepath.Join(dir, s.file+".png"), shot.Data, 0o644))
		}
	}
}

// OpenEveryView opens each view of the navigation, and waits for all that it polls. A request that fails meanwhile
// fails the test.
func (b *Browser) OpenEveryView() {
	b.t.Helper()
	b.Wait("document.querySelector('nav a')")
	b.mu.Lock()
	before := len(b.failed)
	b.mu.Unlock()
	b.Eval("import('/cluster.js').then(m => { window.cluster = m })")
	for link := range strings.Lines(b.Eval(`[...document.querySelectorAll('nav a')].map(a => a.hash.slice(1) + ' ' + a.textContent).join('\n')`)) {
		view, title, _ := strings.Cut(strings.TrimSpace(link), " ")
		b.Eval("import('/" + view + ".js').then(m => { window.polled = m.questions })")
		b.Press(title)
		b.Wait("document.getElementById('view-" + view + "') && polled.every(q => cluster.known[q] || cluster.link.failures[q])")
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, request := range b.failed[before:] {
		b.t.Errorf("a request has failed: %s", request)
	}
}
