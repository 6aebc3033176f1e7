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

// processes lists the control plane's programs below /proc. They are in a pod with the host's network: an API
// server that somebody runs in a pod of another kind is none of this control plane.
func processes(proc string) ([]process, error) {
	all, err := os.ReadDir(proc)
	if err != nil {
		return nil, fmt.Errorf("look for the processes of the control plane: %w", err)
	}
	network, err := os.Readlink(filepath.Join(proc, "self/ns/net"))
	if err != nil {
		return nil, fmt.Errorf("look for the processes of the control plane: %w", err)
	}
	var out []process
	for _, e := range all {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		// A process that ends meanwhile has no files any more.
		dir := filepath.Join(proc, e.Name())
		line, _ := os.ReadFile(filepath.Join(dir, "cmdline"))
		program, _, _ := strings.Cut(string(line), "\x00")
		component := filepath.Base(program)
		if !slices.Contains(Components, component) {
			continue
		}
		group, _ := os.ReadFile(filepath.Join(dir, "cgroup"))
		if net, _ := os.Readlink(filepath.Join(dir, "ns/net")); net == network && strings.Contains(string(group), "kubepods") {
			out = append(out, process{pid, component})
		}
	}
	return out, nil
}

// signal sends a signal to processes. One that has ended is no error.
func signal(list []process, s syscall.Signal) error {
	var errs []error
	for _, p := range list {
		if err := syscall.Kill(p.pid, s); err != nil && !errors.Is(err, syscall.ESRCH) {
			errs = append(errs, fmt.Errorf("send %v to %s (process %d): %w", s, p.component, p.pid, err))
		}
	}
	return errors.Join(errs...)
}
