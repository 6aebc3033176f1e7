package cli

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestTTLTakesConfigDurations(t *testing.T) {
	for _, text := range []string{"14d", "2w", "1w7d", "14 days", "336h"} {
		var ttl days
		if err := ttl.Set(text); err != nil || time.Duration(ttl) != 336*time.Hour {
			t.Errorf("%s: %v, %v", text, time.Duration(ttl), err)
		}
	}
}

func TestMirrorSchemes(t *testing.T) {
	a := &app{env: func(string) string { return "" }}
	for from, want := range map[string]string{"file:///media/usb": "/media/usb", "https://mirror.invalid": "https://mirror.invalid"} {
		if got, err := a.k3sSource(api.K3sSource{From: from}); err != nil || got.From != want {
			t.Errorf("%s: %q, %v", from, got.From, err)
		}
	}
	for _, source := range []api.K3sSource{{From: "ftp://mirror.invalid"}, {From: "s3://bucket"}} {
		if _, err := a.k3sSource(source); err == nil || !strings.Contains(err.Error(), "not supported") {
			t.Errorf("%s: %v", source.From, err)
		}
	}
}
