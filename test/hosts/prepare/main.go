// Command prepare makes what the tests of .ci/run need, so that none of them waits for it: Debian's tools, the
// images, kine, etcd and Kubernetes. It leaves what exists. A slow test makes what else it needs. The output is a list
// of folders for PATH, with programs that unit tests compare with.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/test/hosts"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	path, err := prepare(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "prepare:", err)
		os.Exit(1)
	}
	fmt.Println(strings.Join(path, ":"))
}

// prepare does at the same time what waits for the network, and what waits for the processor.
func prepare(ctx context.Context) (path []string, err error) {
	g, ctx := errgroup.WithContext(ctx)
	out := os.Stderr
	for _, o := range []hosts.Options{{Kube: true}, {Kubeadm: true}, {K3s: true, Apps: true, NAS: true}} {
		o.Out = out
		g.Go(func() error { _, err := hosts.Image(ctx, o); return err })
	}
	g.Go(func() error { _, err := hosts.ControlPlane(ctx, out); return err })
	g.Go(func() error {
		// Unit tests compare with these, and are skipped without them.
		if err := hosts.Install(ctx, out, map[string]string{"bzip2": "bzip2", "groff": "groff-base", "perl": "perl", "dbus-daemon": "dbus-daemon", "systemd-analyze": "systemd", "git": "git", "rsync": "rsync",
			"apt-ftparchive": "apt-utils", "gpg": "gpg", "gpg-agent": "gpg-agent", "gpgv": "gpgv"}); err != nil {
			return err
		}
		if _, err := hosts.EnsureBrowser(ctx, out); err != nil {
			return err
		}
		for _, pkg := range []string{"prometheus", "etcd-server", "qemu-user-static"} {
			dir, err := hosts.Unpacked(ctx, out, pkg)
			if err != nil {
				return err
			}
			path = append(path, dir)
		}
		return nil
	})
	err = g.Wait()
	return path, err
}
