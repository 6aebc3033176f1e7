package status

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

func TestSettingsDiffer(t *testing.T) {
	services := func(value string) []config.Alike { return []config.Alike{{Key: "kubernetes.services", Value: value}} }
	for name, tc := range map[string]struct {
		standby []config.Alike
		why     string
	}{
		"alike":           {services("all"), ""},
		"different":       {services("annotated"), `"all" on n2; "annotated" on n1`},
		"not told":        {nil, ""},
		"a newer release": {[]config.Alike{{Key: "new", Value: "1"}}, ""},
	} {
		in := healthy()
		for node, settings := range map[string][]config.Alike{"n1": tc.standby, "n2": services("all")} {
			answer := in.answers[node]
			answer.Settings = settings
			in.answers[node] = answer
		}
		problems := merge(in).Problems
		if tc.why == "" && len(problems) == 0 {
			continue
		}
		if tc.why == "" || len(problems) != 1 || problems[0].Code != api.CodeSettingsDiffer || !strings.Contains(problems[0].Why, tc.why) || unhelpful(problems) != nil {
			t.Errorf("%s: %+v", name, problems)
		}
	}
}
