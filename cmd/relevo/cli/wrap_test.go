package cli

import (
	"bytes"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"relevo.dev/relevo/agent/api"
)

func TestFlow(t *testing.T) {
	for _, c := range []struct {
		columns, at, indent int
		text, want          string
	}{
		{0, 4, 4, "one two three", "one two three"},
		{30, 4, 4, "one two three four five six seven", "one two three four five\n    six seven"},
		{30, 4, 4, "one two three four five si", "one two three four five si"}, // it fits exactly
		{26, 0, 0, strings.Repeat("x", 30) + " y", strings.Repeat("x", 26) + "\nxxxx y"},
		{26, 0, 0, "one " + strings.Repeat("é", 30), "one\n" + strings.Repeat("é", 26) + "\néééé"},
		{30, 25, 25, "one two three", "one\n    two three"}, // no room for a column
		{1, 0, 0, "ab", "a\nb"},
	} {
		p := &Printer{columns: c.columns}
		if p.writeWrapped(c.at, c.indent, Span{Text: c.text}); p.String() != c.want {
			t.Errorf("%d columns from %d: %q, want %q", c.columns, c.at, p.String(), c.want)
		}
	}
}

var colours = regexp.MustCompile("\x1b\\[[0-9]+m")

// TestStatusFits checks that a terminal of any width and locale shows every word of the status.
func TestStatusFits(t *testing.T) {
	s := degradedStatus()
	s.Problems[0].Do = "switch n2 and v3 on, or repair the network: then the cluster goes on by itself. Only if they are lost for good: `sudo relevo recover` on n3 — at once…"
	words := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	_, whole, _ := relevo(t, nil, "--socket", serve(t, &fake{status: s}), "status")
	for _, columns := range []int{40, 80, 100, 300} {
		for _, env := range []map[string]string{{"LANG": "en_GB.UTF-8"}, {"LANG": "en_GB.UTF-8", "LC_ALL": "C"}, {"LANG": "de_DE.utf8", "NO_COLOR": "1"}, {}} {
			var out bytes.Buffer
			Run(t.Context(), []string{"--socket", serve(t, &fake{status: s}), "status"}, &App{Stdout: &out, Stderr: &out, Now: func() time.Time { return now },
				Env: func(k string) string { return env[k] }, screen: &screen{cols: func() int { return columns }}})
			text := colours.ReplaceAllString(out.String(), "")
			if coloured := text != out.String(); coloured == (env["NO_COLOR"] != "") {
				t.Errorf("%v: coloured %v", env, coloured)
			}
			for line := range strings.Lines(text) {
				if n := utf8.RuneCountInString(strings.TrimRight(line, " \n")); n > columns {
					t.Errorf("%d columns, and a line of %d: %q", columns, n, line)
				}
			}
			want := whole
			if !isUTF8Locale(func(k string) string { return env[k] }) {
				want = toASCII(whole)
			}
			if strings.ContainsFunc(want, func(r rune) bool { return r >= utf8.RuneSelf }) == (env["LC_ALL"] == "C" || len(env) == 0) {
				t.Errorf("%v: the wrong characters", env)
			}
			if columns > 40 && words(text) != words(want) {
				t.Errorf("%d columns, %v: got\n%s\nwant the words of\n%s", columns, env, text, want)
			}
		}
	}
}

// TestStatusOfSilentMaster checks that no line calls a host the master if nobody knows that.
func TestStatusOfSilentMaster(t *testing.T) {
	s := degradedStatus()
	s.Node, s.Role, s.Pause, s.VIP = "n2", api.RoleStandby, nil, &api.VIP{Address: "10.77.0.100/24", Holder: "n1"}
	s.Master = &api.Master{Node: "n1", Term: 7, Since: now.Add(-time.Hour), State: api.MasterUnknown}
	_, out, _ := relevo(t, nil, "--socket", serve(t, &fake{status: s}), "status")
	golden(t, "status-silent", out)
}

func TestVIPPlace(t *testing.T) {
	serves, silent := &api.Master{Node: "n1", State: api.MasterServes}, &api.Master{Node: "n1", State: api.MasterUnknown}
	for _, tt := range []struct {
		vip    api.VIP
		master *api.Master
		want   string
	}{
		{api.VIP{Held: true, Holder: "n1", Interface: "eth0"}, serves, "on this host (eth0)"},
		{api.VIP{Held: true, Holder: "n1", Rival: "b8:27:eb:00:00:01"}, serves, "on this host, and b8:27:eb:00:00:01 also answers for it"},
		{api.VIP{Holder: "n1"}, serves, "with n1"},
		{api.VIP{Holder: "n1", Missing: true}, serves, "not on n1, which should have it"},
		{api.VIP{Holder: "n1"}, silent, "n1 had it last"},
		{api.VIP{}, nil, "on no host, since there is no master"},
	} {
		if got := describeVIPHolder(api.Status{Node: "n1", Master: tt.master, VIP: &tt.vip}); got != tt.want {
			t.Errorf("%+v: %q, want %q", tt.vip, got, tt.want)
		}
	}
}
