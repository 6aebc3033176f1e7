package kubeadm

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// process is a program of the control plane that runs in a pod.
type process struct {
	pid       int
	component string
}

// findProcesses lists the processes of the control plane, from the proc file system at proc. A process counts if its
// program is one of the [Components] and it runs in a pod with the host's network. An API server in any other pod is
// somebody's workload.
func findProcesses(proc string) ([]process, error) {
	entries, err := os.ReadDir(proc)
	if err != nil {
		return nil, fmt.Errorf("look for the processes of the control plane: %w", err)
	}
	hostNetwork, err := os.Readlink(filepath.Join(proc, "self/ns/net"))
	if err != nil {
		return nil, fmt.Errorf("look for the processes of the control plane: %w", err)
	}
	var out []process
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		// A process that ends meanwhile has no files any more.
		dir := filepath.Join(proc, entry.Name())
		cmdline, _ := os.ReadFile(filepath.Join(dir, "cmdline"))
		program, _, _ := strings.Cut(string(cmdline), "\x00")
		component := filepath.Base(program)
		if !slices.Contains(Components, component) {
			continue
		}
		cgroup, _ := os.ReadFile(filepath.Join(dir, "cgroup"))
		if network, _ := os.Readlink(filepath.Join(dir, "ns/net")); network == hostNetwork && strings.Contains(string(cgroup), "kubepods") {
			out = append(out, process{pid, component})
		}
	}
	return out, nil
}

// signalAll sends a signal to each process. It is no error if a process has ended already.
func signalAll(list []process, s syscall.Signal) error {
	var errs []error
	for _, p := range list {
		if err := syscall.Kill(p.pid, s); err != nil && !errors.Is(err, syscall.ESRCH) {
			errs = append(errs, fmt.Errorf("send %v to %s (process %d): %w", s, p.component, p.pid, err))
		}
	}
	return errors.Join(errs...)
}
