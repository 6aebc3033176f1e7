package steps

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/wait"
)

// terminationGrace is Kubernetes' default.
const terminationGrace = 30 * time.Second

func kubeletRuns() bool {
	return slices.ContainsFunc(processes(), func(pid int) bool {
		name, _, _ := status(pid)
		return slices.Contains([]string{"kubelet", "k3s", "k3s-agent", "k3s-server"}, name) && runs(pid)
	})
}

// terminate does what a dead kubelet cannot: it returns when the pods have no process. A kubelet that only lacks its API
// would start them again. One that starts later gets its pods from the API, where these are deleted.
func (t *task) terminate(ctx context.Context) error {
	if t.host.KubeletRuns() {
		return errors.New("its kubelet runs, but does not report to the API, and would start the pods again: repair it, or stop k3s or the kubelet there")
	}
	running := func() []int {
		return slices.DeleteFunc(processesOf(t.args.Pods), func(pid int) bool { return !runs(pid) })
	}
	pids := running()
	for _, pid := range pids {
		if _, _, parent := status(pid); !slices.Contains(pids, parent) { // the first process of a container
			_ = unix.Kill(pid, unix.SIGTERM) // It may have ended.
		}
	}
	for begin := time.Now(); len(pids) > 0; pids = running() {
		if time.Since(begin) > terminationGrace {
			for _, pid := range pids {
				_ = unix.Kill(pid, unix.SIGKILL)
			}
		}
		if !wait.For(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}
