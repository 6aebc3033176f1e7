package command

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

func TestListNamesMissingWriter(t *testing.T) {
	var out strings.Builder
	a := &cli.App{Stdout: &out, Now: time.Now, Env: func(string) string { return "" }}
	all := api.Backups{Missing: &api.BackupWriter{Node: "pi3", Folder: "/media/usb", Missing: api.WriterAway,
		Newest: &api.Backup{File: "/media/usb/last", At: time.Now().Add(-time.Hour)}}}
	if err := a.Print(cli.FormatTable, all, func(p *cli.Printer) { showBackups(p, all, nil) }); err != nil {
		t.Fatal(err)
	}
	if got := out.String(); !strings.Contains(got, "pi3") || !strings.Contains(got, "/media/usb/last") || strings.Contains(got, "No member has a record") {
		t.Errorf("the list says:\n%s", got)
	}
}
