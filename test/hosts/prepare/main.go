// Command prepare makes what the tests of .ci/run need, so that none of them waits for it: Debian's tools, the
// images, kine, etcd, Kubernetes, Serf and the latest release. It leaves what exists. A slow test makes what else it
// needs. The output is a list of directories for PATH, with programs that unit tests compare with.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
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
	for _, o := range []hosts.Options{{Kube: true}, {SSH: true}, {Kubeadm: true}, {K3s: true, Apps: true, NAS: true}} {
		o.Out = out
		g.Go(func() error { _, err := hosts.Image(ctx, o); return err })
	}
	g.Go(func() error { _, err := hosts.ControlPlane(ctx, out); return err })
	g.Go(func() error { return download(ctx, out) })
	g.Go(func() error { return compile(ctx, out) })
	g.Go(func() error {
		// Unit tests compare with these, and are skipped without them.
		if err := hosts.Install(ctx, out, map[string]string{"bzip2": "bzip2", "groff": "groff-base", "perl": "perl", "dbus-daemon": "dbus-daemon", "systemd-analyze": "systemd", "git": "git", "rsync": "rsync",
			"apt-ftparchive": "apt-utils", "gpg": "gpg", "gpg-agent": "gpg-agent", "gpgv": "gpgv"}); err != nil {
			return err
		}
		if _, err := hosts.OldestAnsible(ctx, out); err != nil {
			return err
		}
		if err := hosts.Install(ctx, out, map[string]string{"ansible-lint": "ansible-lint"}); err != nil {
			return err
		}
		if _, err := hosts.EnsureBrowser(ctx, out); err != nil {
			return err
		}
		if _, err := hosts.ExFAT(ctx, out); err != nil {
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

// download gets the programs of conda-forge one after the other, since micromamba has one cache for all.
func download(ctx context.Context, out io.Writer) error {
	if _, err := hosts.Kubernetes(ctx, out); err != nil {
		return err
	}
	if _, err := hosts.Helm(ctx, out); err != nil {
		return err
	}
	if _, err := hosts.Kubectl(ctx, out); err != nil {
		return err
	}
	if _, err := hosts.NewestAnsible(ctx, out); err != nil {
		return err
	}
	return hosts.PrepareRegistry(ctx, out)
}

// compile builds the programs whose compiler would otherwise take the processors from hosts with short leases.
func compile(ctx context.Context, out io.Writer) error {
	if _, err := hosts.Serf(ctx, out, hosts.CloudySerf); err != nil {
		return err
	}
	if _, err := hosts.BuildK3s(ctx, out, hosts.K3sVersion()); err != nil {
		return err
	}
	_, err := hosts.ReleasedDeb(ctx, out, hosts.LatestRelease)
	if _, skipped := errors.AsType[*hosts.SkipError](err); skipped { // Its test reports that.
		return nil
	}
	return err
}
