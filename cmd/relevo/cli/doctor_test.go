package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestDoctorPrintsEachLineAtOnce(t *testing.T) {
	for format, wantEarly := range map[Format]string{FormatTable: "wrong   card                 it is slow\n", FormatJSON: ""} {
		var out strings.Builder
		a := &App{Stdout: &out, Now: time.Now}
		err := a.printFindings(format, func(yield func(api.Finding) bool) {
			yield(api.Finding{Check: "card", Result: api.FindingWrong, What: "it is slow"})
			if out.String() != wantEarly {
				t.Errorf("%s, before the second check: got %q, want %q", format, &out, wantEarly)
			}
			yield(api.Finding{Check: "clock", Result: api.FindingOK, What: "it is set"})
		})
		if err != nil || a.Code != ExitDegraded || strings.Count(out.String(), "card") != 1 || strings.Count(out.String(), "clock") != 1 {
			t.Errorf("%s: exit code %d, %v:\n%s", format, a.Code, err, &out)
		}
		if format == FormatJSON && !json.Valid([]byte(out.String())) {
			t.Errorf("not one document:\n%s", &out)
		}
	}
}
