// Command k3s replaces k3s in tests on machines that cannot get it. It has the command line,
// the configuration files and the directories of k3s (/var/lib/rancher/k3s and /etc/rancher).
// Inside it runs upstream kine (SQLite) and kube-apiserver as its children, from
// DATA_DIR/data/current/bin or PATH. They die with it, like the parts of the single k3s process.
//
// contract_test.go describes what relevo depends on, and k3s itself passes it, too. On hosts with
// a containerd it also runs upstream's controllers, scheduler, kubelet and kube-proxy. The rest of
// k3s is missing: there is no supervisor in front of the API, and agents log in with the token alone.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"syscall"
)

// version is set by the linker.
var version = "v1.37.2+k3s1"

func main() {
	if name := filepath.Base(os.Args[0]); name == shimName || name == "pause" { // "pause": in a pod of k3s itself
		shim()
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil && ctx.Err() == nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "k3s:", err)
		os.Exit(1)
	}
}

const usage = `k3s - a stand-in of k3s for the tests of relevo

COMMANDS:
   server   Run management server
   agent    Run node agent
`

func run(ctx context.Context, args []string) error {
	cmd := "--help"
	if len(args) > 0 {
		cmd = args[0]
	}
	switch cmd {
	case "--version", "-v":
		fmt.Printf("k3s version %s (standin)\ngo version %s\n", version, runtime.Version())
		return nil
	case "--help", "-h", "help":
		fmt.Print(usage)
		return nil
	case "server", "agent":
		o, err := parse(cmd, args[1:])
		switch {
		case err != nil:
			return err
		case cmd == "server":
			os.Setenv("PATH", filepath.Join(o.dataDir, "data", "current", "bin")+":"+os.Getenv("PATH"))
			return o.server(ctx)
		case o.token == "":
			return errors.New("--token is required")
		case o.url == "":
			return errors.New("--server is required")
		}
		return o.agent(ctx, o.url)
	}
	return fmt.Errorf("no command %q: k3s --help lists them", cmd)
}
