// Command relevo runs the agent of a host, and the command line that talks to it.
package main

import (
	"os"

	"relevo.dev/relevo/agent/addons"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// release holds the version that the build sets: -ldflags "-X main.release=1.2.3".
var release = "dev"

// included holds the add-ons of this program. With cli.Addons{} it is the core alone.
var included = addons.All()

func main() { os.Exit(cli.Main(release, included)) }
