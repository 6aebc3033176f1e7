package cloudy

import (
	"bytes"
	"cmp"
	"compress/bzip2"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Limits bounds what one tag can make this host read; 0 = the default.
type Limits struct {
	Tag     int // bytes of the tag; Serf's own limit of 512 only holds for members that obey it
	Plain   int // bytes after decompression
	Entries int
}

var defaultLimits = Limits{Tag: 16 << 10, Plain: 64 << 10, Entries: 256}

func (l Limits) orDefaults() Limits {
	return Limits{cmp.Or(l.Tag, defaultLimits.Tag), cmp.Or(l.Plain, defaultLimits.Plain), cmp.Or(l.Entries, defaultLimits.Entries)}
}

// Limits for the texts of an entry, in bytes.
const (
	maxName = 63 // a DNS label
	maxText = 255
	maxTXT  = 1024
)

// Decode reads a tag. If parts of it are wrong, it returns the usable entries together with an
// error. It sets Type and Origin; the caller sets Node and Since.
func Decode(tag string, limits Limits) ([]Entry, error) {
	limits = limits.orDefaults()
	plain, err := decompressTag(tag, limits)
	if plain == nil {
		return nil, fmt.Errorf("read Cloudy's list of services: %w", err)
	}
	entries, err2 := parseAnyVersion(plain, limits.Entries)
	if err = errors.Join(err, err2); err != nil {
		err = fmt.Errorf("read Cloudy's list of services: %w", err)
	}
	return entries, err
}

// parseAnyVersion reads the lists of all versions of Cloudy. Those from before October 2018 put the
// last service in apostrophes.
func parseAnyVersion(plain []byte, max int) ([]Entry, error) {
	entries, err := parseArray(plain, max)
	if err != nil && bytes.IndexByte(plain, '\'') >= 0 {
		if more, err2 := parseArray(bytes.ReplaceAll(plain, []byte{'\''}, []byte{'"'}), max); len(more) > len(entries) {
			return more, err2
		}
	}
	return entries, err
}

// decompressTag undoes base64 and bzip2. It returns what comes before an error or limit together with
// the error.
func decompressTag(tag string, limits Limits) ([]byte, error) {
	if len(tag) > limits.Tag {
		return nil, fmt.Errorf("it has %d bytes, %d are read", len(tag), limits.Tag)
	}
	packed, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(strings.TrimSpace(tag), "="))
	if err != nil {
		return nil, err
	}
	if len(packed) > 4 && packed[3] >= '1' && packed[3] <= '9' {
		// The level determines how much memory a block needs. The smallest allows blocks of 100
		// kB, which is more than we read, and needs 400 kB instead of the 3.6 MB of level 9,
		// which Cloudy uses.
		packed[3] = '1'
	}
	plain, err := io.ReadAll(io.LimitReader(bzip2.NewReader(bytes.NewReader(packed)), int64(limits.Plain)+1))
	if len(plain) > limits.Plain {
		return plain[:limits.Plain], fmt.Errorf("it is longer than %d bytes", limits.Plain)
	}
	if err != nil && len(plain) == 0 {
		return nil, err
	}
	return plain, err
}

func parseArray(plain []byte, max int) (entries []Entry, err error) {
	d := json.NewDecoder(bytes.NewReader(plain))
	if t, err := d.Token(); err != nil || t != json.Delim('[') {
		return nil, errors.Join(errors.New("it is not a JSON array"), err)
	}
	unusable := 0
	for d.More() {
		if len(entries)+unusable == max {
			return entries, fmt.Errorf("it has more than %d services; the rest is left out", max)
		}
		// A map and not a struct, because keys are case-sensitive, and because the last of two
		// equal keys must win, as in Cloudy.
		var values map[string]json.RawMessage
		var wrong *json.UnmarshalTypeError
		if err := d.Decode(&values); errors.As(err, &wrong) {
			values = nil
		} else if err != nil {
			return entries, fmt.Errorf("after %d services: %w", len(entries), err)
		}
		if e, ok := toEntry(values); ok {
			entries = append(entries, e)
		} else {
			unusable++
		}
	}
	if _, err := d.Token(); err != nil {
		return entries, fmt.Errorf("after %d services: %w", len(entries), err)
	}
	if unusable > 0 {
		return entries, fmt.Errorf("%d of its services have neither a type nor a name", unusable)
	}
	return entries, nil
}

// toEntry converts one service. Only type and description are required.
func toEntry(values map[string]json.RawMessage) (Entry, bool) {
	description := sanitizeForeign(jsonText(values["d"]), maxText)
	e := Entry{
		Name:       sanitize.Cut(description, maxName),
		Type:       dnsType(jsonText(values["s"])),
		Host:       sanitizeForeign(jsonText(values["m"]), maxText),
		MicroCloud: sanitizeForeign(jsonText(values["e"]), maxName),
		TXT:        splitTXT(sanitize.Cut(jsonText(values["t"]), maxTXT)),
		Origin:     OriginCloudy,
	}
	e.Name = cmp.Or(e.Name, sanitize.Cut(e.Host, maxName))
	if description != e.Name {
		e.Description = description
	}
	if p, err := strconv.Atoi(jsonText(values["p"])); err == nil && p > 0 && p < 65536 {
		e.Port = p
	}
	if a, err := netip.ParseAddr(jsonText(values["i"])); err == nil && isReachable(a) {
		e.Addrs = []netip.Addr{a.Unmap()}
	}
	return e, e.Type != "" && e.Name != ""
}

// isReachable reports whether another host can have this address: not loopback, unspecified,
// multicast or broadcast.
func isReachable(a netip.Addr) bool {
	a = a.Unmap()
	return a.Zone() == "" && a.IsGlobalUnicast() && a != netip.AddrFrom4([4]byte{255, 255, 255, 255})
}

// jsonText returns a JSON string or number as text; "" for anything else.
func jsonText(v json.RawMessage) string {
	var s string
	if len(v) > 0 && v[0] == '"' && json.Unmarshal(v, &s) == nil {
		return strings.TrimSpace(s)
	}
	if len(v) > 0 && (v[0] == '-' || v[0] >= '0' && v[0] <= '9') {
		return string(v)
	}
	return ""
}
