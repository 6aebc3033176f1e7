package peer

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
)

// Token is what a person carries from a member to a new host. It names the cluster, so that the
// host can tell an impostor, and holds a secret that never travels over the network: the host signs
// with a key derived from it.
//
// As text it has six groups of eight characters in Crockford's alphabet (no I, L, O, U; case does
// not matter). Six characters of each group carry data, 180 bits in all: version (4), the first 88
// bits of the CA's [Fingerprint], 88 bits of secret. The other two are a Reed-Solomon code over the
// group and its number, which locates a typing error.
type Token struct {
	cluster [tokenHalf]byte
	secret  [tokenHalf]byte
}

const (
	tokenVersion = 1
	tokenHalf    = 11 // bytes
	tokenGroups  = 6
	groupData    = 6
	groupSize    = 8
	tokenSymbols = tokenGroups * groupSize
	alphabet     = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
	// TokenLetters is the number of letters and digits in a token.
	TokenLetters = tokenSymbols
	// maxToken limits the text that is parsed as a token, in bytes.
	maxToken = 256
)

// NewToken makes a token for the cluster, with the fingerprint of the CA that issues now.
func NewToken(id *Identity) Token {
	t := Token{cluster: fingerprintPrefix(id.IssuingCA())}
	rand.Read(t.secret[:]) // never fails: the runtime ends the program first
	return t
}

// fingerprintPrefix returns the part of a CA's fingerprint that a token holds.
func fingerprintPrefix(fingerprint string) (h [tokenHalf]byte) {
	b, _ := hex.DecodeString(fingerprint)
	copy(h[:], b)
	return h
}

// ID returns eight characters that identify the token without revealing the secret.
func (t Token) ID() string {
	sum := sha256.Sum256(append([]byte("relevo token id\x00"), t.secret[:]...))
	var out [groupSize]byte
	for i := range out {
		out[i] = alphabet[sum[i]&31]
	}
	return string(out[:])
}

// ClusterPrefix returns the beginning of the CA's fingerprint, in hex. The cluster's ID begins with
// it too, unless the CA was changed.
func (t Token) ClusterPrefix() string { return hex.EncodeToString(t.cluster[:]) }

// signer returns the key with which a host proves that it has the token.
func (t Token) signer() ed25519.PrivateKey {
	seed := sha256.Sum256(append([]byte("relevo token key\x00"), t.secret[:]...))
	return ed25519.NewKeyFromSeed(seed[:])
}

// Public returns the part of a token that the cluster stores: it can check a proof, not make one.
func (t Token) Public() []byte { return t.signer().Public().(ed25519.PublicKey) }

// names reports whether the token names that CA.
func (t Token) names(ca *x509.Certificate) bool {
	return t.cluster == fingerprintPrefix(Fingerprint(ca))
}

// String returns the text of the token.
func (t Token) String() string {
	bits := append(append([]byte{}, t.cluster[:]...), t.secret[:]...)
	// 180 bits, beginning with the version.
	sym := make([]byte, 0, tokenGroups*groupData)
	acc, n := uint(tokenVersion), 4
	for _, b := range bits {
		acc, n = acc<<8|uint(b), n+8
		for n >= 5 {
			n -= 5
			sym = append(sym, byte(acc>>n)&31)
		}
	}
	var out strings.Builder
	for g := range tokenGroups {
		if g > 0 {
			out.WriteByte('-')
		}
		for _, s := range protect(g, sym[g*groupData:(g+1)*groupData]) {
			out.WriteByte(alphabet[s])
		}
	}
	return out.String()
}

// LooksLikeToken reports whether a text is meant as a token, with or without errors, and not as the
// name of a file.
func LooksLikeToken(text string) bool {
	if len(text) > maxToken {
		return false
	}
	letters := 0
	for _, r := range strings.TrimSpace(text) {
		switch {
		case r >= '0' && r <= '9', r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z':
			letters++
		case r == '-' || r == ' ':
		default:
			return false
		}
	}
	return letters >= tokenSymbols-2*groupSize
}

// ParseToken parses a token as people type it: in upper or lower case, with I and L for 1, O for 0,
// and blanks or hyphens anywhere. Its errors name the wrong group and character.
func ParseToken(text string) (Token, error) {
	var t Token
	if len(text) > maxToken {
		return t, fmt.Errorf("the token is longer than %d characters: is it something else?", maxToken)
	}
	var sym []byte
	for _, r := range text {
		switch {
		case r == '-' || r == ' ' || r == '\t' || r == '\n' || r == '\r':
			continue
		case r >= 'a' && r <= 'z':
			r -= 'a' - 'A'
		}
		switch r {
		case 'I', 'L':
			r = '1'
		case 'O':
			r = '0'
		}
		i := strings.IndexRune(alphabet, r)
		if i < 0 {
			return t, fmt.Errorf("the token has %q at %s: a token has digits and letters, and no U", r, where(len(sym)))
		}
		sym = append(sym, byte(i))
	}
	if len(sym) != tokenSymbols {
		return t, lengthError(text, len(sym))
	}
	var data []byte
	for g := range tokenGroups {
		group := sym[g*groupSize : (g+1)*groupSize]
		switch at, was, err := inspect(g, group); {
		case err != nil:
			return t, fmt.Errorf("group %d of the token, %s, is mistyped in more than one place (or groups are out of order): look at it again", g+1, letters(group))
		case at >= 0:
			return t, fmt.Errorf("the token is mistyped at %s (%s): %c is probably meant to be %c", where(g*groupSize+at), letters(group), alphabet[group[at]], alphabet[was])
		}
		data = append(data, group[:groupData]...)
	}
	if v := data[0] >> 1; v != tokenVersion {
		return t, fmt.Errorf("the token has version %d, and this relevo understands %d: use the same version of relevo on both hosts", v, tokenVersion)
	}
	bits := make([]byte, 0, 2*tokenHalf)
	acc, n := uint(data[0]&1), 1
	for _, s := range data[1:] {
		if acc, n = acc<<5|uint(s), n+5; n >= 8 {
			n -= 8
			bits = append(bits, byte(acc>>n))
		}
	}
	copy(t.cluster[:], bits)
	copy(t.secret[:], bits[tokenHalf:])
	return t, nil
}

// where names the place of a character for people.
func where(symbol int) string {
	return fmt.Sprintf("character %d of group %d", symbol%groupSize+1, symbol/groupSize+1)
}

// letters returns the text of a group.
func letters(group []byte) string {
	var b strings.Builder
	for _, s := range group {
		b.WriteByte(alphabet[s])
	}
	return b.String()
}

// lengthError names the group that is too short or too long, if hyphens or blanks show the groups.
func lengthError(text string, n int) error {
	for i, g := range strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune("- \t\r\n", r) }) {
		if len(g) != groupSize && n > groupSize {
			return fmt.Errorf("group %d of the token, %.20s, has %d characters, and %d are needed", i+1, g, len(g), groupSize)
		}
	}
	return fmt.Errorf("the token has %d characters, and %d are needed: was it copied whole?", n, tokenSymbols)
}

// The code of a group works over GF(32) with x⁵+x²+1. The sum of the symbols is the group's number;
// their sum weighted with the powers of a generator is 0. So one wrong symbol can be located and
// corrected; two are always noticed, more than two nearly always.
var (
	gfExp [62]byte
	gfLog [32]byte
)

func init() {
	x := byte(1)
	for i := range 31 {
		gfExp[i], gfExp[i+31], gfLog[x] = x, x, byte(i)
		if x <<= 1; x >= 32 {
			x ^= 0b100101
		}
	}
}

func gfMul(a, b byte) byte {
	if a == 0 || b == 0 {
		return 0
	}
	return gfExp[int(gfLog[a])+int(gfLog[b])]
}

func gfDiv(a, b byte) byte {
	if a == 0 {
		return 0
	}
	return gfExp[(int(gfLog[a])-int(gfLog[b])+31)%31]
}

// sums returns the two sums, which are 0 for a group without errors.
func sums(group int, sym []byte) (s0, s1 byte) {
	s0 = byte(group + 1)
	for i, s := range sym {
		s0 ^= s
		s1 ^= gfMul(s, gfExp[i])
	}
	return s0, s1
}

// protect appends the two check symbols.
func protect(group int, data []byte) []byte {
	a, b := sums(group, data)
	last := gfDiv(b^gfMul(a, gfExp[groupData]), gfExp[groupData]^gfExp[groupData+1])
	return append(append([]byte{}, data...), a^last, last)
}

var errManySlips = errors.New("more than one symbol is wrong")

// inspect locates a wrong symbol and returns the right one; at = -1: no symbol is wrong.
func inspect(group int, sym []byte) (at int, was byte, err error) {
	s0, s1 := sums(group, sym)
	switch {
	case s0 == 0 && s1 == 0:
		return -1, 0, nil
	case s0 == 0 || s1 == 0:
		return 0, 0, errManySlips
	}
	if at = int(gfLog[gfDiv(s1, s0)]); at >= len(sym) {
		return 0, 0, errManySlips
	}
	return at, sym[at] ^ s0, nil
}
