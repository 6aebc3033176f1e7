package ops

import (
	"errors"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestUnknownName(t *testing.T) {
	for _, tt := range []struct {
		names []string
		want  string
	}{
		{[]string{"pi3", "pi2"}, `no host is called "pi22": choose one of pi2, pi3`},
		{nil, "no host is called \"pi22\": `relevo members` lists them"},
	} {
		if err := unknownHostError("pi22", tt.names); err.Error() != tt.want {
			t.Errorf("%q, want %q", err, tt.want)
		}
	}
	p := unknownHostPlan("pi1", api.Order{To: "pi22"}, 7, errors.New("no host is called pi22"))
	if w := p.Wrong(); p.Possible || p.From != "pi1" || p.To != "pi22" || p.Term != 7 || len(w) != 1 || w[0] != "standby: no host is called pi22" {
		t.Errorf("the plan is %+v", p)
	}
}
