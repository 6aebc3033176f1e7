package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestStatusOfManyHostsFitsScreen(t *testing.T) {
	var s api.Status
	add := func(hosts int, code api.Code, name, what string) {
		for i := range hosts {
			host := fmt.Sprint("pi", i+1)
			s.Problems = append(s.Problems, api.Problem{Severity: api.Warning, Code: code, Values: api.Values{Node: host, Name: name},
				What: strings.NewReplacer("HOST", host, "NUMBER", fmt.Sprint(i)).Replace(what), Do: "check " + host})
		}
	}
	add(45, api.CodeBoardLost, "", "the member HOST is lost")
	add(4, api.CodeCondition, "Hot", "HOST: 8NUMBER degrees")
	add(3, api.CodeCondition, "DiskFull", "HOST: NUMBER MB free")
	p := &Printer{columns: 80}
	ShowStatus(p, s)
	text := p.String()
	if n := strings.Count(text, "\n"); n > 24 {
		t.Fatalf("%d lines", n)
	}
	for _, want := range []string{"pi1 is lost; likewise 44 other hosts: pi2, pi3,", "pi9 and 36 more", "80 degrees; likewise 3 other hosts: pi2, pi3, pi4 (", "pi3: 2 MB free"} {
		if !strings.Contains(strings.Join(strings.Fields(text), " "), want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}

func TestProblemsOfOneHostAreNotFolded(t *testing.T) {
	all := slices.Repeat([]api.Problem{{Code: api.CodeServiceMistake, Values: api.Values{Node: "pi1"}}}, 5)
	if got := foldProblems(all); !slices.Equal(got, all) {
		t.Errorf("%+v", got)
	}
}

func TestDifferentMistakesAreNotFolded(t *testing.T) {
	var all []api.Problem
	for i := range 5 {
		all = append(all, api.Problem{Code: api.CodeConfig, Host: fmt.Sprint("pi", i), Why: fmt.Sprint("line ", i)})
	}
	if got := foldProblems(all); !slices.Equal(got, all) {
		t.Errorf("%+v", got)
	}
}

func TestUnannouncedServicesAreFolded(t *testing.T) {
	var all []api.Problem
	for i, host := range []string{"", "", "pi2", "pi2"} {
		all = append(all, api.Problem{Code: api.CodeUnannounced, Host: host, Values: api.Values{Name: fmt.Sprint("web", i)}})
	}
	if got := foldProblems(all); len(got) != 1 || !strings.Contains(got[0].What, "3 other services: web1, pi2: web2, pi2: web3") {
		t.Errorf("%+v", got)
	}
}
