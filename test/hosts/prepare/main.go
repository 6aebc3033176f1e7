// Command prepare installs what tests on hosts need: Debian's tools, the base image, kine,
// kube-apiserver and etcd. It skips what exists. The exit status is 0 when all is ready, and 3 when this
// machine cannot run hosts.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/test/hosts"
)

func main() { os.Exit(run()) }

func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	start := time.Now()
	// Ensure mostly waits for network and disk, BuildKube for the processor.
	g, gctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		if err := hosts.Ensure(gctx, os.Stdout); err != nil {
			return err
		}
		if _, err := hosts.EnsureBrowser(gctx, os.Stdout); err != nil {
			fmt.Println(err) // only the tests of the page are skipped
		}
		return nil
	})
	g.Go(func() error {
		if _, err := hosts.BuildEtcd(gctx, os.Stdout); err != nil { // the first tests wait for it
			return err
		}
		_, err := hosts.BuildKube(gctx, os.Stdout)
		return err
	})
	err := g.Wait()
	var skip *hosts.SkipError
	switch {
	case errors.As(err, &skip):
		fmt.Println("SKIP:", skip.Reason)
		return 3
	case err != nil:
		fmt.Fprintln(os.Stderr, "prepare:", err)
		return 1
	}
	fmt.Printf("hosts and Kubernetes are ready (%.1f s)\n", time.Since(start).Seconds())
	return 0
}
