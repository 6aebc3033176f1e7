package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// digestVersion begins every digest. It is followed by the two-letter codes of the present
// conditions, in the order of conditionKinds. "1" alone means that nothing is wrong, and an
// empty text means that nothing is known.
const digestVersion = "1"

// MaxDigest is the length of the longest digest in bytes. Gossip carries 512 bytes for
// everything that a member publishes.
const MaxDigest = 64

// Digest writes the present conditions as a short text for gossip. The text does not depend on
// their order.
func Digest(conditions []Condition) string {
	var digest strings.Builder
	digest.WriteString(digestVersion)
	for _, kind := range conditionKinds {
		for _, condition := range conditions {
			if condition.Type == kind.typ && condition.Status == Yes && digest.Len()+len(kind.code) <= MaxDigest {
				digest.WriteString(kind.code)
				break
			}
		}
	}
	return digest.String()
}

// Gossiped is the content of a digest.
type Gossiped struct {
	Types []Type // the present conditions, the most serious first
	// Strange counts unknown codes: a newer version may have more.
	Strange int
}

var errDigest = errors.New("a digest is a version and codes of two lower-case letters")

// ParseDigest reads the digest of another host. It is safe for any text.
func ParseDigest(s string) (Gossiped, error) {
	if len(s) > MaxDigest {
		return Gossiped{}, fmt.Errorf("a digest of conditions has %d bytes, %d are allowed", len(s), MaxDigest)
	}
	codes, ok := strings.CutPrefix(s, digestVersion)
	if !ok || len(codes)%2 != 0 {
		return Gossiped{}, fmt.Errorf("read the digest of conditions %q: %w", s, errDigest)
	}
	var present [len(conditionKinds)]bool
	var gossiped Gossiped
	for ; codes != ""; codes = codes[2:] {
		code := codes[:2]
		if !isLowerCase(code[0]) || !isLowerCase(code[1]) {
			return Gossiped{}, fmt.Errorf("read the digest of conditions %q: %w", s, errDigest)
		}
		if i := slices.IndexFunc(conditionKinds[:], func(kind conditionKind) bool { return kind.code == code }); i >= 0 {
			present[i] = true
		} else {
			gossiped.Strange++
		}
	}
	for i, kind := range conditionKinds {
		if present[i] {
			gossiped.Types = append(gossiped.Types, kind.typ)
		}
	}
	return gossiped, nil
}

func isLowerCase(c byte) bool { return c >= 'a' && c <= 'z' }
