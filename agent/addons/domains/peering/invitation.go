package peering

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base32"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"relevo.dev/relevo/agent/cluster/peer"
)

// Invitation lets one other domain begin a peering.
type Invitation struct {
	Secret []byte
	CA     ed25519.PublicKey // of the domain that invites
	Domain string            // its name
	Addrs  []string          // of its agents, as host:port
}

// Sizes in bytes.
const (
	SecretSize = 16
	MaxLine    = 3 << 10 // as it is pasted
	sumSize    = 4
	idSize     = 16
	maxAddr    = 100
)

const linePrefix = "relevo1"

var lineEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// ID returns the ID of the peering that a secret begins. So the domain that invites need not store the secret.
func ID(secret []byte) string {
	sum := sha256.Sum256(append([]byte("relevo peering\x00"), secret...))
	return hex.EncodeToString(sum[:idSize])
}

// Line returns the invitation as one word of letters and digits.
func (i Invitation) Line() string {
	return encodeLine(slices.Concat(i.Secret, i.CA, []byte(i.Domain+" "+strings.Join(i.Addrs, " "))))
}

func encodeLine(body []byte) string {
	return linePrefix + lineEncoding.EncodeToString(slices.Concat(body, checksum(body)))
}

func checksum(body []byte) []byte {
	sum := sha256.Sum256(body)
	return sum[:sumSize]
}

// ParseInvitation reads a line as people bring it: wrapped, quoted in a mail, in capitals, or with the command in
// front of it.
func ParseInvitation(line string) (Invitation, error) {
	_, text, found := strings.Cut(strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, line), linePrefix)
	if !found || len(line) > MaxLine {
		return Invitation{}, errors.New("this is no invitation of a domain, which begins with " + linePrefix + ": `sudo relevo domain invite` in the other domain prints one")
	}
	damaged := errors.New("the invitation is incomplete or mistyped: copy the whole line again, and put it in quotes if it is wrapped")
	const keys = SecretSize + ed25519.PublicKeySize
	b, err := lineEncoding.DecodeString(text)
	end := len(b) - sumSize
	if err != nil || end < keys || !bytes.Equal(b[end:], checksum(b[:end])) {
		return Invitation{}, damaged
	}
	words := strings.Split(string(b[keys:end]), " ")
	i := Invitation{Secret: b[:SecretSize], CA: b[SecretSize:keys], Domain: words[0], Addrs: words[1:]}
	if len(i.Addrs) == 0 || peer.ValidCluster(i.Domain) != nil || !validAddrs(i.Addrs) {
		return Invitation{}, damaged
	}
	return i, nil
}

// Address returns host or host:port as host:port.
func Address(text string, defaultPort int) (string, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		host, port = strings.Trim(text, "[]"), strconv.Itoa(defaultPort)
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	ip, err := netip.ParseAddr(host)
	valid := err == nil && ip.Zone() == "" || !slices.ContainsFunc(strings.Split(host, "."), func(l string) bool { return peer.ValidNode(l) != nil })
	addr := net.JoinHostPort(host, port)
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || !valid || len(addr) > maxAddr {
		return "", fmt.Errorf("%.100q is no address: write host or host:port, such as home.example.org:7947", text)
	}
	return addr, nil
}

func validAddrs(addrs []string) bool {
	return len(addrs) <= MaxAddrs && !slices.ContainsFunc(addrs, func(a string) bool {
		same, err := Address(a, 0)
		return err != nil || same != a
	})
}
