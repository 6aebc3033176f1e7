package cloudy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Standin implements avahi-ps for Cloudy's page and scripts.
type Standin struct {
	Settings Settings
	Node     string // this host's name
	Store    Store
	Lister   Lister
	// Address returns the address of an interface; with name "" that of the default route. nil
	// = [HostAddress].
	Address        func(name string) (device string, addr netip.Addr, err error)
	Stdout, Stderr io.Writer
}

const usage = `avahi-ps, as relevo has it: services of this host for the community network

  avahi-ps publish DESCRIPTION TYPE PORT [KEY=VALUE&KEY=VALUE…]
  avahi-ps unpublish TYPE [PORT]
  avahi-ps search [TYPE] [HOSTNAME]      "." = any
  avahi-ps info ip|cloud|tincdev|communitydev

SEARCH_ONLY=serf search prints JSON, SEARCH_ONLY=avahi lines as of avahi-browse.
`

// Run executes a command line without the program's name, and returns the exit code: 0, 1 after
// an error, 2 for wrong usage.
func (s *Standin) Run(ctx context.Context, args []string) int {
	var err error
	switch command, args := slices.Concat(args, []string{""})[0], args[min(1, len(args)):]; command {
	case "publish":
		err = s.publish(ctx, args)
	case "unpublish":
		err = s.unpublish(ctx, args)
	case "search":
		err = s.search(ctx, args)
	case "info":
		err = s.info(args)
	case "", "help", "-h", "--help":
		fmt.Fprint(s.Stdout, usage)
	default:
		err = errUsage
	}
	switch {
	case errors.Is(err, errUsage):
		fmt.Fprint(s.Stderr, usage)
		return 2
	case err != nil:
		fmt.Fprintf(s.Stderr, "avahi-ps: %v\n", err)
		return 1
	}
	return 0
}

var errUsage = errors.New("usage")

func (s *Standin) publish(ctx context.Context, args []string) error {
	if len(args) < 3 {
		return errUsage
	}
	e, err := parseEntry(args)
	if err == nil {
		err = withRootHint(s.Store.Publish(ctx, e))
	}
	if err != nil {
		return fmt.Errorf("publish %s %s: %w", sanitizeForeign(args[1], maxText), sanitizeForeign(args[2], maxText), err)
	}
	fmt.Fprintf(s.Stdout, "published %s, %s on port %d\n", e.Name, bareType(e.Type), e.Port)
	return nil
}

// parseEntry reads the arguments DESCRIPTION TYPE PORT [TXT].
func parseEntry(args []string) (Entry, error) {
	description := sanitizeForeign(args[0], maxText)
	e := Entry{Name: strings.TrimSpace(sanitize.Cut(description, maxName)), Type: "_" + typeName(args[1]) + "._tcp"}
	if description != e.Name {
		e.Description = description
	}
	if e.Name == "" {
		return e, errors.New("a description is needed")
	}
	if n := len(typeName(args[1])); n < 1 || n > 15 || args[1] != bareType(args[1]) && args[1] != dnsType(args[1]) {
		return e, errors.New("a type has 1 to 15 letters, digits and hyphens")
	}
	var err error
	if e.Port, err = parsePort(args[2]); err != nil {
		return e, err
	}
	if len(args) < 4 {
		return e, nil
	}
	total := 0
	for p := range strings.SplitSeq(args[3], "&") {
		switch total += len(p) + 1; {
		case p == "":
			continue
		case p[0] == '=' || len(p) > 255 || total > 400: // the limits of DNS-SD and of one packet
			return e, fmt.Errorf("attribute %.20q…: key=value of at most 255 bytes is allowed, 400 in all", p)
		case !utf8.ValidString(p) || strings.ContainsFunc(p, unicode.IsControl):
			return e, fmt.Errorf("attribute %.20q…: text without control characters is allowed", p)
		}
		e.TXT = append(e.TXT, p)
	}
	return e, nil
}

// typeName returns a type without the parts and characters that DNS-SD adds or forbids.
func typeName(t string) string {
	return strings.Trim(strings.ReplaceAll(bareType(t), "_", "-"), "-")
}

func parsePort(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > 65535 {
		return 0, fmt.Errorf("port %.20q: 1 to 65535 is allowed", text)
	}
	return n, nil
}

func withRootHint(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run it with sudo", err)
	}
	return err
}

func (s *Standin) unpublish(ctx context.Context, args []string) error {
	if len(args) < 1 || typeName(args[0]) == "" {
		return errUsage
	}
	n := 0
	if len(args) > 1 && args[1] != "" {
		var err error
		if n, err = parsePort(args[1]); err != nil {
			return fmt.Errorf("unpublish %s: %w", typeName(args[0]), err)
		}
	}
	gone, err := s.Store.Unpublish(ctx, typeName(args[0]), n)
	if err != nil {
		return fmt.Errorf("unpublish %s: %w", typeName(args[0]), withRootHint(err))
	}
	fmt.Fprintf(s.Stdout, "unpublished %d\n", gone)
	return nil
}

// info prints one harmless word or nothing, because callers put it into command lines.
func (s *Standin) info(args []string) error {
	if len(args) < 1 {
		return errUsage
	}
	switch args[0] {
	case "ip":
		_, addr, err := s.address()
		if err != nil {
			return fmt.Errorf("find the address in the community network: %w", err)
		}
		fmt.Fprintln(s.Stdout, addr)
	case "communitydev":
		device, _, err := s.address()
		if err != nil {
			device = s.Settings.Device
		}
		fmt.Fprintln(s.Stdout, device)
	case "cloud":
		fmt.Fprintln(s.Stdout, s.Settings.Cloud)
	case "tincdev":
		fmt.Fprintln(s.Stdout, s.Settings.MicroCloud)
	default:
		return errUsage
	}
	return nil
}

// address returns this host's interface and address in the community network: the configured
// address, or that of the configured interface. Without either, Cloudy assumes eth0; if that
// fails, the interface of the default route is used.
func (s *Standin) address() (string, netip.Addr, error) {
	if s.Settings.PublicIP.IsValid() {
		return s.Settings.Device, s.Settings.PublicIP, nil
	}
	find := s.Address
	if find == nil {
		find = HostAddress
	}
	device, addr, err := find(s.Settings.Device)
	if err != nil && !s.Settings.Chosen {
		if d, a, err := find(""); err == nil {
			return d, a, nil
		}
	}
	return cmp.Or(device, s.Settings.Device), addr, err
}
