package cli

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/api"
)

func TestHuman(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0: "0.0s", 420 * time.Millisecond: "0.4s", 9900 * time.Millisecond: "9.9s", 10 * time.Second: "10s", 59 * time.Second: "59s", time.Minute: "1m", 200 * time.Second: "3m 20s",
		time.Hour: "1h", 125 * time.Minute: "2h 5m", 24 * time.Hour: "1d", 99 * time.Hour: "4d 3h", -time.Minute: "-1m",
	} {
		if got := Duration(d); got != want {
			t.Errorf("%v is %q, want %q", d, got, want)
		}
	}
	for b, want := range map[float64]string{0: "0 B", 999: "999 B", 1500: "1.5 kB", 3.9e9: "3.9 GB", 250e6: "250 MB", 9e18: "9000 PB"} {
		if got := Size(b); got != want {
			t.Errorf("%v bytes is %q, want %q", b, got, want)
		}
	}
}

// TestYAMLIsJSON checks that the YAML output has the same content as the JSON.
func TestYAMLIsJSON(t *testing.T) {
	v := degradedStatus()
	v.Problems = append(v.Problems, api.Problem{What: "true", Why: "1.5", Do: "- a: b # <&> \"'\n\u2028 é 😀"}, api.Problem{What: "~", Why: "0x10", Do: ""})
	j, err1 := encode(FormatJSON, v)
	y, err2 := encode(FormatYAML, v)
	if err1 != nil || err2 != nil {
		t.Fatal(err1, err2)
	}
	var fromJSON, fromYAML any
	if err := json.Unmarshal([]byte(j), &fromJSON); err != nil {
		t.Fatal(err)
	}
	if err := yaml.Unmarshal([]byte(y), &fromYAML); err != nil {
		t.Fatal(err)
	}
	b, err := json.Marshal(fromYAML)
	if err != nil {
		t.Fatal(err)
	}
	var again any
	if err := json.Unmarshal(b, &again); err != nil || !reflect.DeepEqual(again, fromJSON) {
		t.Errorf("%v: YAML\n%s\nis\n%s", err, y, b)
	}
}

// TestColour checks that only terminals get colours, unless the user turned them off.
func TestColour(t *testing.T) {
	socket := serve(t, &fake{status: degradedStatus()})
	for _, c := range []struct {
		screen *screen
		env    map[string]string
		want   bool
	}{
		{nil, nil, false},
		{&screen{}, nil, true},
		{&screen{}, map[string]string{"NO_COLOR": "1"}, false},
		{&screen{}, map[string]string{"TERM": "dumb"}, false},
	} {
		var out bytes.Buffer
		Run(t.Context(), []string{"--socket", socket, "status"}, &App{Stdout: &out, Stderr: &out, Now: func() time.Time { return now }, Env: func(k string) string { return c.env[k] }, screen: c.screen})
		if got := strings.Contains(out.String(), "\x1b["); got != c.want {
			t.Errorf("%+v: coloured: %v\n%s", c, got, out.String())
		}
		if !strings.Contains(out.String(), "DEGRADED") {
			t.Errorf("got %s", out.String())
		}
	}
}
