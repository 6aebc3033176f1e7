// Command k3s replaces k3s in tests on machines that cannot get it. It has the command line,
// the configuration files and the directories of k3s (/var/lib/rancher/k3s and /etc/rancher).
// Inside it runs upstream kine (SQLite) and kube-apiserver as its children, from
// PATH. They die with it, like the parts of the single k3s process.
//
// contract_test.go describes what relevo depends on, and k3s itself passes it, too. On hosts with
// a containerd it also runs upstream's controllers, scheduler, kubelet and kube-proxy. The rest of
// k3s is missing: the public port only forwards to the API, and agents log in with the token alone.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"syscall"
	"time"
)

// version is set by the linker.
var version = "v1.37.4+k3s1"

func main() {
	if name := filepath.Base(os.Args[0]); name == shimName || name == "pause" { // "pause": in a pod of k3s itself
		shim()
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil && ctx.Err() == nil && !errors.Is(err, flag.ErrHelp) {
		logLine("fatal", "Error: "+err.Error())
		logLine("info", "Shutting down") // the last line of k3s seldom has the reason, either
		os.Exit(1)
	}
}

func logLine(level, message string) {
	fmt.Fprintf(os.Stderr, "time=%q level=%s msg=%q\n", time.Now().Format(time.RFC3339), level, message)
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
		fmt.Printf("%s version %s (standin)\ngo version %s\n", filepath.Base(os.Args[0]), version, runtime.Version())
		return nil
	case "--help", "-h", "help":
		fmt.Print(usage)
		return nil
	case "kubectl":
		_, err := unpack(cmp.Or(os.Getenv("K3S_DATA_DIR"), defaultDataDir))
		return err
	case "server", "agent":
		o, err := parse(cmd, args[1:])
		if err != nil {
			return err
		}
		if err := o.checkNetworks(); err != nil {
			return err
		}
		switch {
		case cmd == "server":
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
