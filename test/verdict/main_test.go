package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/test/short"
)

// events turns "run A, pass A" into the lines of `go test -json`.
func events(list string) (text string) {
	for e := range strings.SplitSeq(list, ", ") {
		action, test, _ := strings.Cut(e, " ")
		text += fmt.Sprintf(`{"Action":%q,"Package":"relevo.dev/relevo/p","Test":%q,"Output":"no root\n","Elapsed":12}`+"\n", action, test)
	}
	return text
}

func TestJudge(t *testing.T) {
	const skipsB = "start, run A, pass A, run B, output B, skip B, pass"
	for name, c := range map[string]struct {
		events, skips, says string
		passes              bool
	}{
		"all pass":               {"start, run A, pass A, pass", "#", "   12 s  p A\n1 passed, 0 failed, 0 skipped", true},
		"a second try passes":    {"start, run A, fail A, run A, pass A, pass", "#", "FAILED   p A", false},
		"a skip without a list":  {skipsB, "", "skipped  p B: no root\n1 passed, 0 failed, 1 skipped", true},
		"a skip on the list":     {skipsB, "# comment\r\np B: no k3s\r\n", "skipped  p B: no k3s\n", true},
		"a skip not on the list": {skipsB, "p A: no k3s", "p B was skipped", false},
		"a list without reasons": {skipsB, "\np B", "skips:2: ", false},
		"only skips":             {"start, run B, skip B, pass", "", "0 passed", false},
		"a crash":                {"start, run A, pass A, run B", "", "FAILED   p B", false},
		"it does not build":      {"start, fail", "", "FAILED   p\n", false},
		"nothing matches":        {"start, pass", "", "has no test", false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			write := func(name, text string) string {
				if text == "" {
					return ""
				}
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
				return filepath.Join(dir, name)
			}
			var out strings.Builder
			err := judge(&out, nil, write("skips", c.skips), []string{write("record", events(c.events))})
			if said := fmt.Sprint(out.String(), err); (err == nil) != c.passes || !strings.Contains(said, c.says) {
				t.Errorf("want passes = %v and %q, got:\n%s", c.passes, c.says, said)
			}
		})
	}
}

func TestSlowPartNeedsAShard(t *testing.T) {
	text := strings.NewReplacer("relevo/p", "relevo/test/e2e", "no root", short.Reason).
		Replace(events("start, run TestA, run TestA/x, output TestA/x, skip TestA/x, pass TestA, pass"))
	for tier, says := range map[string]string{"ci+1": "1 passed, 0 failed, 0 skipped", "ci": "TestA/x is slow, and no shard runs it"} {
		var out strings.Builder
		err := judge(&out, tableOf(t, "A "+tier+" 1 web"), fileWith(t, "# none"), []string{fileWith(t, text)})
		if (err == nil) != (tier == "ci+1") || !strings.Contains(out.String(), says) {
			t.Errorf("%s: %v:\n%s", tier, err, &out)
		}
	}
}

func TestVerdictEndsWithTheErrors(t *testing.T) {
	logs := func(kind, line string, times int) string {
		const event = `{"Action":"output","Package":"relevo.dev/relevo/p","Test":"A","Output":"%s\n","OutputType":%q}`
		return strings.Repeat(fmt.Sprintf(event, line, kind), times)
	}
	record := filepath.Join(t.TempDir(), "record")
	text := events("start, run A") + logs("", "step", 500) + logs("error", "cause", 1) + logs("", "journal", 500) +
		logs("error", "effect", 1) + logs("error-continue", "detail", 500) + events("fail A, run B, skip B, pass")
	if err := os.WriteFile(record, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	want := "FAILED   p A\n" + strings.Repeat("step\n", excerptContext) + "cause\neffect\n" +
		strings.Repeat("detail\n", excerptLines-excerptContext-2) + "0 passed, 1 failed, 1 skipped\n"
	var out strings.Builder
	if err := judge(&out, nil, "", []string{record}); err == nil || !strings.HasSuffix(out.String(), want) {
		t.Errorf("%v:\n%s", err, &out)
	}
}
