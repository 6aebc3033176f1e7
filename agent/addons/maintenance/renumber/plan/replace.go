package plan

import (
	"net/netip"
	"regexp"
	"strings"
	"sync"
)

// tokens matches a word with dots, or a setting in which an address is a name. Another issuer would invalidate all service
// account tokens, and another node name would make another Node.
var tokens = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?:issuer(?:-url)?|audiences|node-name|K3S_NODE_NAME|hostname-override)['"]?[:=\s\\]+\S+|\w+(?:\.\w+)+`)
})

// Replacements maps old addresses to new ones.
type Replacements map[netip.Addr]netip.Addr

// Apply returns the text of a configuration file, in any format, with the new addresses. Comment lines stay.
func (r Replacements) Apply(text []byte) []byte {
	var out []byte
	s, copied := string(text), 0
	for _, at := range tokens().FindAllStringIndex(s, -1) {
		old, err := netip.ParseAddr(s[at[0]:at[1]])
		if err != nil || !r[old].IsValid() {
			continue
		}
		line := s[strings.LastIndexByte(s[:at[0]], '\n')+1:]
		if strings.HasPrefix(strings.TrimSpace(line), "#") {
			continue
		}
		out = r[old].AppendTo(append(out, s[copied:at[0]]...))
		copied = at[1]
	}
	return append(out, s[copied:]...)
}
