package cli

import (
	"errors"
	"path/filepath"
	"regexp"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// plugInLine is what monitoring reads: a word, a text without a bar, and numbers.
var plugInLine = regexp.MustCompile(`^(OK|WARNING|CRITICAL|UNKNOWN) - [^|\n]+( \|( [a-z]+=(U|[0-9.]+s?)(;[0-9.:]*){0,4})+)?\n$`)

func TestCheck(t *testing.T) {
	warned := okStatus()
	warned.MaxLag = 10
	warned.Problems = []api.Problem{{Severity: api.Warning, What: "n3: a|b\nc"}, {Severity: api.Warning, What: "x"}}
	alone := okStatus()
	alone.Standbys, alone.Problems = nil, []api.Problem{{Severity: api.Warning, What: "x"}, {Severity: api.Critical, What: "a failover would not work now"}, {Severity: api.Critical, What: "y"}}
	for _, c := range []struct {
		src  *fake
		code int
		want string
	}{
		{&fake{status: okStatus()}, 0, "OK - n1 is master in term 3, 2 standbys ready | lag=0.12s voters=3;3:;2:;0;3 standbys=2;;1: term=3 problems=0\n"},
		{&fake{status: warned}, 1, "WARNING - n3: a/b c (and 1 more problem) | lag=0.12s;10 voters=3;3:;2:;0;3 standbys=2;;1: term=3 problems=2\n"},
		{&fake{status: alone}, 2, "CRITICAL - a failover would not work now (and 2 more problems) | lag=U voters=3;3:;2:;0;3 standbys=0;;1: term=3 problems=3\n"},
		{&fake{status: removedStatus()}, 2, "CRITICAL - this host was removed from the cluster home by ann@n1 on 2026-11-23 02:00 UTC (sold)\n"},
		{&fake{err: errors.New("the store\nis closed")}, 3, "UNKNOWN - ask the agent for status: the store is closed\n"},
	} {
		code, out, errs := relevo(t, nil, "--socket", serve(t, c.src), "status", "--check")
		if code != c.code || out != c.want || errs != "" {
			t.Errorf("code %d, want %d: %s%s, want %s", code, c.code, out, errs, c.want)
		}
		if !plugInLine.MatchString(out) {
			t.Errorf("monitoring does not read %q", out)
		}
	}
	if code, out, _ := relevo(t, nil, "--socket", filepath.Join(t.TempDir(), "none"), "status", "--check"); code != 3 || !plugInLine.MatchString(out) {
		t.Errorf("without an agent: %d %q", code, out)
	}
	if code, _, _ := relevo(t, nil, "status", "--check", "--watch"); code != ExitUsage {
		t.Errorf("--check --watch: %d", code)
	}
}
