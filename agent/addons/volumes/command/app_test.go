package command

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

func TestOnlyACopyHasAnAge(t *testing.T) {
	for _, aside := range []bool{false, true} {
		var p cli.Printer
		showAppNotes(&p, api.App{CameBack: &api.AppReturn{From: "n3", Aside: aside}})
		if got := p.String(); !strings.Contains(got, "it left n3") || strings.Contains(got, " old") == aside {
			t.Errorf("aside is %v: %s", aside, got)
		}
	}
}
