// Command fuzz runs the project's fuzzers, which `go test -fuzz` does for one at a time. `make fuzz` calls it.
package main

import (
	"flag"
	"fmt"
	"os"
	"time"
)

func main() {
	each := flag.Duration("each", time.Minute, "how long each fuzzer runs")
	pattern := flag.String("run", ".", "a regular expression that chooses fuzzers, like peer/FuzzToken")
	flag.Parse()
	if err := fuzz(*pattern, *each); err != nil {
		fmt.Fprintln(os.Stderr, "fuzz:", err)
		os.Exit(1)
	}
}
