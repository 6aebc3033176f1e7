package steps

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/wait"
)

// terminationGrace is Kubernetes' default.
const terminationGrace = 30 * time.Second

// kubeletRuns reports whether a process of the kubelet or of k3s runs on this host.
func kubeletRuns() bool {
	return slices.ContainsFunc(processes(), func(pid int) bool {
		name, _, _ := processStatus(pid)
		return slices.Contains([]string{"kubelet", "k3s", "k3s-agent", "k3s-server"}, name) && isRunning(pid)
	})
}

// terminate ends the processes of some pods in place of a dead kubelet: with SIGTERM, and after the grace period with
// SIGKILL. It refuses while a kubelet runs, which would start them again.
func (t *task) terminate(ctx context.Context) error {
	if t.host.KubeletRuns() {
		return errors.New("its kubelet runs, but does not report to the API, and would start the pods again: repair it, or stop k3s or the kubelet there")
	}
	running := func() []int {
		return slices.DeleteFunc(processesOf(t.args.Pods), func(pid int) bool { return !isRunning(pid) })
	}
	pids := running()
	for _, pid := range pids {
		// As the kubelet does, signal only a container's first process, whose parent is outside the pods.
		if _, _, parent := processStatus(pid); !slices.Contains(pids, parent) {
			_ = unix.Kill(pid, unix.SIGTERM) // It may have ended.
		}
	}
	for begin := time.Now(); len(pids) > 0; pids = running() {
		if time.Since(begin) > min(cmp.Or(t.args.Grace, terminationGrace), terminationGrace) {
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
