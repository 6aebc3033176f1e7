package k3s

import (
	"strings"
	"testing"
)

// shutdownLog follows the reason in each journal.
const shutdownLog = `
time="2026-12-01T10:00:01Z" level=error msg="Failed to sync: context canceled"
I1201 10:00:01.000000     412 secure_serving.go:259] Stopped listening on 127.0.0.1:6444
k3s.service: Main process exited, code=exited, status=1/FAILURE
time="2026-12-01T10:00:06Z" level=info msg="Starting k3s"
`

var failureLogs = map[string]string{
	`level=fatal msg="Error: invalid cluster-cidr \"x\""`:                                                                                  `invalid cluster-cidr "x"`,
	`level=error msg="Shutdown request received: \"kubelet exited: no\\ncgroup\""` + "\n" + `level=fatal msg="context canceled"`:           "kubelet exited: no cgroup",
	`level=error msg="Shutdown request received: flannel exited"`:                                                                          "flannel exited",
	"Error: unknown flag: --nonsense":                                                                                                      "unknown flag: --nonsense",
	"panic: nil map\n\ngoroutine 1 [running]:":                                                                                             "panic: nil map",
	"F1201 10:00:00.000000     412 hooks.go:204] a hook failed":                                                                            "a hook failed",
	"k3s.service: Main process exited, code=killed, status=4/ILL":                                                                          "Main process exited, code=killed, status=4/ILL",
	"k3s.service: A process of this unit has been killed by the OOM killer.\nk3s.service: Main process exited, code=killed, status=9/KILL": "A process of this unit has been killed by the OOM killer.",
	"": "Failed to sync: context canceled",
}

func TestFailure(t *testing.T) {
	for log, want := range failureLogs {
		if got := Failure(log + shutdownLog); got != want {
			t.Errorf("%q: %q, want %q", log, got, want)
		}
	}
	if got := Failure(`level=info msg="Starting k3s"`); got != "" {
		t.Errorf("a harmless line is quoted: %q", got)
	}
}

func TestFatalMessage(t *testing.T) {
	for log, want := range map[string]string{
		`level=fatal msg="Error: no \"x\"" field=1`: `no "x"`,
		"level=fatal msg=no":                        "no",
		"panic: nil map":                            "",
	} {
		if got := FatalMessage(log + shutdownLog); got != want {
			t.Errorf("%q: %q, want %q", log, got, want)
		}
	}
}

func FuzzFailure(f *testing.F) {
	for log := range failureLogs {
		f.Add(log)
	}
	f.Fuzz(func(t *testing.T, log string) {
		if got := Failure(log); strings.ContainsAny(got, "\r\n") {
			t.Errorf("more than one line: %q", got)
		}
	})
}
