package systemd

import "testing"

func TestCommandDropIn(t *testing.T) {
	got := commandDropIn("/opt/my kine", []string{"kine", `50% "a"`, "$OPTIONS"}, []string{"ignore-failure"})
	if want := "[Service]\nExecStart=\n" + `ExecStart="@-/opt/my kine" "kine" "50%% \"a\"" "$OPTIONS"` + "\n"; got != want {
		t.Errorf("got %s", got)
	}
	if got := commandDropIn("/bin/kine", []string{"kine"}, []string{"via-shell"}); got != "" {
		t.Errorf("a command with an unknown flag is written as %s", got)
	}
}
