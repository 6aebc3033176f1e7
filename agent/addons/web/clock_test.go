//go:build e2e

package web

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/browser"
	"relevo.dev/relevo/test/hosts"
)

var testsBegan = time.Now()

// clockJumped reports whether the machine's clock was set while the tests ran.
func clockJumped() bool {
	now := time.Now()
	return (now.Round(0).Sub(testsBegan.Round(0)) - now.Sub(testsBegan)).Abs() > time.Second/2
}

// seeAge waits until the page has an age between two texts. After a jump of the clock any age will do.
func seeAge(t *testing.T, b *browser.Browser, before, age, after string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	want := before + age + after
	if err := hosts.Until(ctx, want, func(context.Context) error {
		page := b.Eval("document.body.innerText")
		if strings.Contains(page, want) || clockJumped() && strings.Contains(page, before) && strings.Contains(page, after) {
			return nil
		}
		return fmt.Errorf("the page says:\n%.3000s", page)
	}); err != nil {
		t.Fatal(err)
	}
}
