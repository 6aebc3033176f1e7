package cloudy

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"relevo.dev/relevo/agent/util/durable"
)

const (
	defaultCloud      = "guifi"
	defaultMicroCloud = "demo"
	defaultDevice     = "eth0"
)

// Settings holds what relevo needs from Cloudy's own configuration files.
type Settings struct {
	Device     string     // interface of the community network
	Chosen     bool       // Device was configured, not assumed
	Cloud      string     // second-to-last label of host names
	MicroCloud string     // also the name of the tinc device
	PublicIP   netip.Addr // zero if it is not configured
	Backends   []string   // where avahi-ps publishes and searches: memory (Avahi), serf, …
	Ring       Ring
	Problems   []string // lines that were not understood, with file and number
}

// Ring holds the settings that Cloudy's page has written for its Serf.
type Ring struct {
	Port      int
	Join      []string
	Interface string
	Advertise string
}

// ReadSettings reads the files below root ("" = /) in the same order as Cloudy's script; later
// values win. It reads them as lists of KEY=value and never executes them. Missing files are
// fine.
func ReadSettings(root string, getenv func(string) string) Settings {
	r := confReader{vars: map[string]string{}, root: root}
	for _, k := range []string{"PUBLIC_IP", "SEARCH_ONLY"} {
		if v := getenv(k); v != "" {
			r.vars[k] = v
		}
	}
	r.vars["PUBLIC_DEVICE"], r.vars["CLOUD_NAME"], r.vars["DEVICE_NAME"] = "", defaultCloud, defaultMicroCloud
	if r.readFile("etc/getinconf-client.conf") {
		r.vars["DEVICE_NAME"] = r.vars["NETWORK_NAME"]
		if r.vars["GETINCONF_IGNORE"] != "1" {
			r.vars["PUBLIC_DEVICE"] = r.vars["INTERNAL_DEV"]
		}
	}
	if r.readFile("etc/cloudy/cloudy.conf") && r.vars["PRIMARYINTERFACE"] != "" {
		r.vars["PUBLIC_DEVICE"] = r.vars["PRIMARYINTERFACE"]
	}
	r.vars["EXECUTE_IN"], r.vars["DATABASE"] = "memory", "none"
	r.readFile("etc/avahi-ps.conf")
	switch only := r.vars["SEARCH_ONLY"]; only {
	case "":
	case "avahi":
		r.vars["EXECUTE_IN"], r.vars["DATABASE"] = "memory", "none"
	default:
		r.vars["EXECUTE_IN"], r.vars["DATABASE"] = "none", only
	}
	r.readFile("etc/avahi-ps-serf.conf")
	return r.settings()
}

func (r *confReader) settings() Settings {
	s := Settings{Cloud: shellSafe(r.vars["CLOUD_NAME"]), MicroCloud: shellSafe(r.vars["DEVICE_NAME"]), Device: r.interfaceName("PUBLIC_DEVICE")}
	s.Chosen = s.Device != ""
	s.Device = cmp.Or(s.Device, defaultDevice)
	s.Cloud = cmp.Or(s.Cloud, defaultCloud)
	if ip := r.vars["PUBLIC_IP"]; ip != "" {
		// PHP and shell put this into command lines, so it must be an address or empty.
		if a, err := netip.ParseAddr(ip); err == nil && a.Is4() {
			s.PublicIP = a
		} else {
			r.noteProblem("PUBLIC_IP=%.40q is not an IPv4 address", ip)
		}
	}
	for b := range strings.FieldsSeq(r.vars["EXECUTE_IN"] + " " + r.vars["DATABASE"]) {
		if b != "none" && !slices.Contains(s.Backends, b) {
			s.Backends = append(s.Backends, b)
		}
	}
	s.Ring = Ring{Port: DefaultPort, Interface: r.interfaceName("SERF_INTERFACE"), Advertise: r.vars["ADVERTISE_IP"]}
	if p := r.vars["SERF_BIND"]; p != "" {
		if n, err := strconv.Atoi(p); err == nil && n > 0 && n < 65536 {
			s.Ring.Port = n
		} else {
			r.noteProblem("SERF_BIND=%.40q is not a port", p)
		}
	}
	for a := range strings.FieldsSeq(r.vars["SERF_JOIN"]) {
		if full, err := withPort(a); err == nil {
			s.Ring.Join = append(s.Ring.Join, full)
		} else {
			r.noteProblem("SERF_JOIN=%.40q: %v", a, err)
		}
	}
	if a := s.Ring.Advertise; a != "" && !isIP(a) {
		r.noteProblem("ADVERTISE_IP=%.40q is not an IP address", a)
		s.Ring.Advertise = ""
	}
	s.Problems = r.problems
	return s
}

// shellSafe removes everything that has a meaning for a shell. Letters, digits and some signs
// stay.
func shellSafe(text string) string {
	return strings.Map(func(c rune) rune {
		if unicode.IsLetter(c) || unicode.IsDigit(c) || strings.ContainsRune("_.:@-", c) {
			return c
		}
		return -1
	}, safeForCloudy(text, wireText))
}

type confReader struct {
	root     string
	vars     map[string]string
	problems []string
}

// noteProblem records a problem, up to a number that a person can read.
func (r *confReader) noteProblem(format string, args ...any) {
	if len(r.problems) < 20 {
		r.problems = append(r.problems, fmt.Sprintf(format, args...))
	}
}

// interfaceName returns a variable that names an interface. Cloudy's page uses it in a path on a
// command line.
func (r *confReader) interfaceName(key string) string {
	v := r.vars[key]
	if v != shellSafe(v) || len(v) > 15 || v == "." || v == ".." {
		r.noteProblem("%.40q is not the name of an interface", v)
		return ""
	}
	return v
}

// maxConf limits the size of a configuration file, in bytes.
const maxConf = 64 << 10

// readFile reports whether it succeeded.
func (r *confReader) readFile(path string) bool {
	path = filepath.Join("/", r.root, path)
	text, err := durable.ReadBounded(path, maxConf)
	if os.IsNotExist(err) {
		return false
	}
	if err != nil {
		r.noteProblem("%v", err)
		return false
	}
	r.parse(path, string(text))
	return true
}
