package steps

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"
)

// errFetch marks a failed download. Its text is the advice.
var errFetch = errors.New("check its way to the internet, and its sources")

// simulation is what an upgrade would do.
type simulation struct {
	unpack     []string
	configure  []string // includes packages whose installation has not finished
	keptBack   []string
	newKernels int
}

func parseSimulation(out string) simulation {
	s := simulation{keptBack: listAfter(out, "The following packages have been kept back:")}
	for line := range strings.Lines(out) {
		fields := strings.Fields(line)
		if len(fields) < 3 {
			continue
		}
		switch name := fields[1]; fields[0] {
		case "Conf":
			s.configure = append(s.configure, name)
		case "Inst":
			s.unpack = append(s.unpack, name)
			isUpgrade := strings.HasPrefix(fields[2], "[") // the installed version
			if strings.HasPrefix(name, "linux-image-") && !isUpgrade {
				s.newKernels++
			}
		}
	}
	slices.Sort(s.configure)
	s.configure = slices.Compact(s.configure)
	return s
}

// listAfter returns the words of the indented lines that follow a heading.
func listAfter(out, heading string) (words []string) {
	_, rest, _ := strings.Cut(out, heading+"\n")
	for line := range strings.Lines(rest) {
		if !strings.HasPrefix(line, " ") {
			break
		}
		words = append(words, strings.Fields(line)...)
	}
	return words
}

// additionalSpace returns by how many bytes an upgrade grows the installation.
func additionalSpace(out string) int64 {
	_, rest, _ := strings.Cut(out, "After this operation, ")
	var amount float64
	var unit string
	if _, err := fmt.Sscanf(rest, "%f %s of additional", &amount, &unit); err != nil {
		return 0 // it frees space
	}
	return int64(amount * map[string]float64{"kB": 1e3, "MB": 1e6, "GB": 1e9}[unit])
}

// sourceResults reads the output of `apt-get update`. It returns the sources that failed, each with its reason.
func sourceResults(out string) (failed []string, anyWorks bool) {
	var reached []string
	hasError := map[string]bool{}
	lines := strings.Split(out+"\n", "\n")
	for i, line := range lines {
		fields := strings.Fields(line) // Err:2 URI SUITE[/COMPONENT] FILE
		if len(fields) < 3 || fields[2] == "Mirrorlist" {
			continue
		}
		suite, _, _ := strings.Cut(fields[2], "/")
		source := fields[1] + " " + suite
		switch {
		case strings.HasPrefix(line, "Hit:"), strings.HasPrefix(line, "Get:"):
			reached = append(reached, source)
		case strings.HasPrefix(line, "Err:") && !hasError[source]:
			hasError[source] = true
			failed = append(failed, fmt.Sprintf("%s %s (%s)", fields[1], fields[2], strings.TrimSpace(lines[i+1])))
		}
	}
	return failed, slices.ContainsFunc(reached, func(source string) bool { return !hasError[source] })
}

// pinFailedDownloads returns the packages in the output of --print-uris whose files log complains about, and apt
// preferences that exclude those versions.
func pinFailedDownloads(uris, log string) (names []string, pins string) {
	for line := range strings.Lines(uris) {
		fields := strings.Fields(line) // 'URI' NAME_VERSION_ARCH.deb SIZE HASH
		if len(fields) < 3 || !strings.HasPrefix(line, "'") {
			continue
		}
		if !strings.Contains(log, "/"+path.Base(strings.Trim(fields[0], "'"))+" ") {
			continue
		}
		file, err := url.PathUnescape(fields[1]) // the colon of an epoch is escaped
		parts := strings.Split(file, "_")
		if err != nil || len(parts) != 3 {
			continue
		}
		names = append(names, parts[0])
		pins += fmt.Sprintf("Package: %s:any\nPin: version %s\nPin-Priority: -1\n\n", parts[0], parts[1])
	}
	return names, pins
}

// failedPackages returns the packages that dpkg could not process.
func failedPackages(out string) []string {
	names := listAfter(out, "Errors were encountered while processing:")
	for i, name := range names {
		name, _, _ = strings.Cut(path.Base(name), "_") // it may be the path of a .deb
		names[i], _, _ = strings.Cut(name, ":")        // or have an architecture
	}
	return names
}

// aptFailure returns the first reason in the output of apt or dpkg, with the packages that it names.
func aptFailure(out string, err error) error {
	packages := failedPackages(out)
	lines := strings.Split(out+"\n", "\n")
	for i, line := range lines {
		message := strings.TrimPrefix(line, "E: ")
		switch {
		case strings.HasPrefix(line, "dpkg: error processing") && len(packages) > 0:
			return fmt.Errorf("the package %s has failed: %s; "+aptLog+" there has its output: fix the cause, remove the package, "+
				"or roll it back with `sudo apt-get install %s=VERSION` and `sudo apt-mark hold %[3]s`",
				strings.Join(packages, ", "), strings.TrimSpace(lines[i+1]), packages[0])
		case strings.HasPrefix(line, "E: Failed to fetch") && diskFullLine(out) == "":
			return fmt.Errorf("apt-get says: %.300s; %w", message, errFetch)
		case strings.HasPrefix(line, "E: "), strings.HasPrefix(line, "dpkg: error:"), strings.HasPrefix(line, "dpkg: unrecoverable"):
			return fmt.Errorf("apt-get says: %.300s", message)
		}
	}
	return fmt.Errorf("apt-get: %w", err)
}

// diskFullLine returns the first line that complains about disk space, or "".
func diskFullLine(out string) string {
	for line := range strings.Lines(out) {
		if containsAny(line, []string{"No space left", "enough free space", "cannot write compressed block"}) {
			return strings.TrimSpace(line)
		}
	}
	return ""
}
