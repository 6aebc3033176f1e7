// Command report runs the project's checks section by section, prints the result of each, and
// ends with their numbers. `make test`, `make e2e`, `make bench`, `make fuzz` and `make lint`
// call it.
package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/test/hosts"
)

type totals struct{ passed, failed, skipped int }

// run holds the results of a series of checks.
type run struct {
	totals
	skips    []string   // checks that cannot run here, with the reason
	suspects []*suspect // tests that failed, which retry tries again
	unsteady []string   // tests that failed, and passed when they ran alone
	out      io.Writer
	prefix   []string // words in front of each command, like nice; nil = none
}

func main() {
	what := "all"
	if len(os.Args) > 1 {
		what = os.Args[1]
	}
	r := &run{out: os.Stdout}
	begin := time.Now()
	switch what {
	case "all":
		ready := r.prepare()
		r.lint()
		r.tools()
		rest := r.background(func(r *run) {
			ready(r)
			idle := r.prefix
			r.prefix = nil // these tests run real programs, with limits of time
			r.e2e("end-to-end, with real programs on this machine", ".", "./agent/kube", "./agent/web", "./avahi", "./test/k3s")
			r.prefix = []string{"nice", "-n", "19"} // some of these run real programs, too
			r.goTest("unit tests", "-timeout", "60m", "./...")
			r.prefix = idle
			r.goTest("negative controls: each protection switched off must be noticed", "-tags", "mutants", "-run", "NegativeControls", "-timeout", "60m", "./agent/lease/sim", "./agent", "./agent/replica/kine")
			r.race("-race", "-short", "-timeout", "60m", "./agent", "./agent/api", "./agent/peer", "./agent/gossip", "./agent/quorum", "./agent/takeover", "./systemd", "./avahi", "./health")
			r.builds()
			r.armv6()
		})
		r.e2e(onHosts+", without kine", withoutKine, "./test/e2e")
		r.e2e(onHosts, ".", "-skip", withoutKine, "./test/hosts", "./test/e2e")
		rest()
		r.retry()
	case "e2e":
		r.e2e(onHosts, chosen(), "./test/hosts", "./test/e2e", "./agent/kube", "./agent/web", "./avahi", "./test/k3s")
	case "bench":
		r.goTest("benchmarks on real hosts", "-tags", "bench", "-count", "1", "-timeout", "120m", "-v", "-run", "^TestBench", "./test/e2e")
	case "lint":
		r.lint()
		r.vulnerabilities()
	case "fuzz":
		each, err := time.ParseDuration(cmp.Or(os.Getenv("FUZZ"), "1m"))
		if err != nil {
			fmt.Fprintf(os.Stderr, "FUZZ= is how long each fuzzer runs, like 10m: %v\n", err)
			os.Exit(2)
		}
		r.fuzz(chosen(), each)
	default:
		fmt.Fprintf(os.Stderr, "report: all, e2e, bench, fuzz or lint, not %q\n", what)
		os.Exit(2)
	}
	fmt.Printf("\n%s in %v\n", map[bool]string{true: "ALL IS WELL", false: "FAILED"}[r.failed == 0], time.Since(begin).Round(time.Second))
	for _, s := range r.skips {
		fmt.Println("SKIPPED:", s)
	}
	for _, s := range r.unsteady {
		fmt.Println("UNSTEADY: it failed, and passed alone; what it said is above:", s)
	}
	fmt.Printf("%d passed, %d failed, %d skipped\n", r.passed, r.failed, r.skipped)
	if r.failed > 0 {
		os.Exit(1)
	}
}

// chosen returns RUN= of make, a regular expression.
func chosen() string {
	if len(os.Args) > 2 {
		return os.Args[2]
	}
	return "."
}

func (r *run) section(name string) { fmt.Fprintf(r.out, "\n== %s\n", name) }

// fail counts a failure and prints it.
func (r *run) fail(format string, args ...any) {
	r.failed++
	fmt.Fprintf(r.out, "FAIL  "+format+"\n", args...)
}

// command returns a command with r.prefix in front.
func (r *run) command(argv ...string) *exec.Cmd {
	argv = append(slices.Clone(r.prefix), argv...)
	return exec.Command(argv[0], argv[1:]...)
}

// background runs checks that need only a processor while the tests on real hosts mostly wait. They
// get idle processor time. show waits for them, prints their output and adds their results to r.
func (r *run) background(do func(*run)) (show func()) {
	var out lockedBuffer
	other := &run{out: &out, prefix: []string{"nice", "-n", "19"}}
	if _, err := exec.LookPath("chrt"); err == nil {
		other.prefix = append(other.prefix, "chrt", "--idle", "0")
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		do(other)
	}()
	return func() {
		<-done
		r.out.Write(out.text.Bytes())
		r.passed, r.failed, r.skipped = r.passed+other.passed, r.failed+other.failed, r.skipped+other.skipped
		r.skips, r.suspects = append(r.skips, other.skips...), append(r.suspects, other.suspects...)
	}
}

// lockedBuffer is a buffer that commands and the run may write at the same time.
type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (s *lockedBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(p)
}

// check runs a command that must succeed and, if quiet is set, print nothing. Its standard error
// does not count as output, because go reports downloads there; check prints it after a failure.
func (r *run) check(name string, env []string, quiet bool, argv ...string) {
	begin := time.Now()
	cmd := r.command(argv...)
	cmd.Env = append(os.Environ(), env...)
	var out, said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &said
	err := cmd.Run()
	if err == nil && quiet && len(bytes.TrimSpace(out.Bytes())) > 0 {
		err = errors.New("it has findings")
	}
	if err != nil {
		r.fail("%s: %v\n%s%s", name, err, out.Bytes(), said.Bytes())
		return
	}
	r.passed++
	fmt.Fprintf(r.out, "ok    %-40s %v\n", name, time.Since(begin).Round(time.Second))
}

func (r *run) lint() {
	r.section("lint")
	r.check("gofmt", nil, true, "gofmt", "-l", "agent", "avahi", "cmd", "health", "systemd", "test")
	r.check("go vet", nil, false, "go", "vet", "./...")
	r.check("go vet, with the tests that need real hosts", nil, false, "go", "vet", "-tags", "e2e,bench", "./...")
	r.check("staticcheck", nil, true, "go", "tool", "-modfile=packaging/tools/go.mod", "staticcheck", "-tags", "e2e,bench", "./...")
	r.check("no file over 500 lines", nil, true, "sh", "-c", `git ls-files '*.go' | xargs wc -l | awk '$1 > 500 && $2 != "total"'`)
}

// vulnerabilities looks for known vulnerabilities that the program reaches, in the database at
// vuln.go.dev or in the copy that VULNDB= names (file:///…).
func (r *run) vulnerabilities() {
	out, err := r.command("go", "tool", "-modfile=packaging/tools/go.mod", "govulncheck", "-db", cmp.Or(os.Getenv("VULNDB"), "https://vuln.go.dev"), "./...").CombinedOutput()
	switch {
	case err == nil:
		r.passed++
		fmt.Fprintln(r.out, "ok    govulncheck")
	case !bytes.Contains(out, []byte("fetching vulnerabilities")):
		r.fail("govulncheck: %v\n%s", err, out)
	default:
		r.skip("govulncheck: " + strings.TrimSpace(string(out)))
	}
}

// prepare starts to make what the end-to-end tests need: an image of Debian and a build of
// kube-apiserver take minutes on a new machine. It uses idle processor time. ready waits for it.
func (r *run) prepare() (ready func(*run)) {
	if os.Geteuid() != 0 {
		return func(*run) {} // the end-to-end tests report that they need root
	}
	begin := time.Now()
	// The build of the package only fills the compiler's cache.
	cmd := exec.Command("nice", "-n", "19", "sh", "-c", `make -s deb VERSION=0.1.0 DIST=.cache/deb-first DEB_ARCHES="$0:$0:" >/dev/null 2>&1 &
go run ./test/hosts/prepare; code=$?; wait; exit $code`, runtime.GOARCH)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	started := cmd.Start()
	return func(r *run) {
		r.section("what real hosts need")
		if started == nil {
			started = cmd.Wait()
		}
		r.out.Write(out.Bytes())
		if started != nil { // the tests that need it report what is missing
			fmt.Fprintf(r.out, "      not all of it: %v\n", started)
		}
		fmt.Fprintf(r.out, "      since %v, beside the rest\n", time.Since(begin).Round(time.Second))
	}
}

// tools installs the programs whose results some unit tests compare with.
func (r *run) tools() {
	if os.Geteuid() != 0 {
		return // the tests report what is missing
	}
	for program, pkg := range map[string]string{"promtool": "prometheus", "etcd": "etcd-server"} {
		dir, err := hosts.Unpacked(context.Background(), r.out, program, pkg)
		if err != nil {
			fmt.Fprintln(r.out, err)
		} else if dir != "" {
			os.Setenv("PATH", os.Getenv("PATH")+":"+dir)
		}
	}
}

// builds builds the binaries of `make deb`, and checks the size of the one for ARMv6.
func (r *run) builds() {
	r.section("builds without cgo")
	dir, err := os.MkdirTemp("", "relevo-builds-")
	if err != nil {
		r.fail("%v", err)
		return
	}
	defer os.RemoveAll(dir)
	for _, a := range [][2]string{{"arm", "6"}, {"arm64", ""}, {"amd64", ""}} {
		r.check("linux/"+a[0]+map[bool]string{true: "v" + a[1]}[a[1] != ""], []string{"GOARCH=" + a[0], "GOARM=" + a[1]},
			false, "make", "-s", "build", "BIN="+filepath.Join(dir, a[0]))
	}
	r.check("the ARMv6 binary is below 30 MB", nil, false, "sh", "-c", `n=$(stat -c %s "$0"); echo "it has $n bytes"; test "$n" -lt 30000000`, filepath.Join(dir, "arm"))
}

// armv6 runs the tests of the package that reads /proc and /sys on an emulated ARMv6 processor,
// where alignment and the size of an int differ.
func (r *run) armv6() {
	r.section("ARMv6, emulated")
	emulator, err := exec.LookPath("qemu-arm-static")
	if err != nil && os.Geteuid() == 0 {
		var dir string
		if dir, err = hosts.Unpacked(context.Background(), r.out, "qemu-arm-static", "qemu-user-static"); err == nil {
			emulator = filepath.Join(dir, "qemu-arm-static")
		}
	}
	if err != nil {
		r.skip("package health on ARMv6: qemu-arm-static (package qemu-user-static) is needed: " + err.Error())
		return
	}
	dir, err := os.MkdirTemp("", "relevo-armv6-")
	if err != nil {
		r.fail("%v", err)
		return
	}
	defer os.RemoveAll(dir)
	bin := filepath.Join(dir, "health.test")
	r.check("health: build its tests", []string{"CGO_ENABLED=0", "GOOS=linux", "GOARCH=arm", "GOARM=6"}, false, "go", "test", "-c", "-o", bin, "./health")
	r.check("health: its tests, on an arm1176", nil, false, "sh", "-c", `cd health && exec "$0" -cpu arm1176 "$1" -test.short`, emulator, bin)
}

func (r *run) race(args ...string) {
	if err := hosts.EnsureCompiler(context.Background(), r.out); err != nil {
		r.skip("race detector: " + err.Error())
		return
	}
	r.goTest("race detector", args...)
}

const onHosts = "end-to-end, on real hosts"

// withoutKine matches the tests on hosts that need neither kine nor our build of kube-apiserver. They come first: on
// a new machine these two take a quarter of an hour.
const withoutKine = "^Test(Endpoint|Guest|Join|Kubeadm|Onboard|Services)$"

func (r *run) e2e(name, pattern string, packages ...string) {
	if os.Geteuid() != 0 {
		r.skip(name + ": needs root (sudo make e2e)")
		return
	}
	limit := "60m"
	if os.Getenv("NEMESIS") != "" {
		limit = "12h" // as many rounds as somebody asked for
	}
	// -count 1, because `go test` does not know that a program on the hosts changed. Its own limit
	// of time includes the wait for hosts that another run uses; the tests' limit does not.
	args := append([]string{"-tags", "e2e", "-count", "1", "-timeout", "48h", "-p", "1", "-run", pattern}, packages...)
	r.goTest(name, append(args, "-args", "-test.timeout="+limit)...)
}

func (r *run) skip(what string) {
	r.skipped++
	r.skips = append(r.skips, what)
}
