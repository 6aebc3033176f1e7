package command

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestWorkerHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		output, worker := io.Pipe()
		defer worker.Close()
		begin := time.Now()
		_, err := awaitResult(t.Context(), output, func() error { return nil })
		if waited := time.Since(begin); err == nil || !strings.Contains(err.Error(), "a disk hangs") || waited >= time.Minute {
			t.Errorf("got the error %v after %v, want one about the disk within a minute", err, waited)
		}
	})
}

func TestWorkerDies(t *testing.T) {
	for _, printed := range []string{"", `{"incomplete": ["doc`} {
		_, err := awaitResult(t.Context(), strings.NewReader(printed), func() error { return errors.New("signal: killed") })
		if err == nil || !strings.Contains(err.Error(), "ended early: signal: killed") {
			t.Errorf("after the output %q: got the error %v, want the cause of the worker's end", printed, err)
		}
	}
}
