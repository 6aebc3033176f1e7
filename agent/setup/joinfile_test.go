package setup

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"

	"relevo.dev/relevo/agent/cluster/peer"
)

// FuzzJoining checks that relevo-join.txt is read alike in UTF-8 and in UTF-16, that the result is
// a valid token, and that an error never contains one.
func FuzzJoining(f *testing.F) {
	const token = "1K3Q9ZXW-0M4T7YPB-8H2V5RNC-6D1S3XJA-9E7G2WKF"
	for _, s := range []string{token, "sudo relevo join --address 10.0.0.1 " + token, "# here\r\n`relevo join " + token[:20] + "\r\n" + token[20:] + "`\r\n",
		"join --node=n2 " + strings.ReplaceAll(token, "-", "–"), "-----BEGIN RELEVO INVITATION-----\n\n-----END", "join --yes", "join --" + token, "####", token + " --node n2\nnode: n3\n", "Token: " + token + "\n> --name"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if len(s) > maxBootFile || !utf8.ValidString(s) || strings.HasPrefix(s, "\ufeff") || strings.Contains(s, "\x00") {
			t.Skip()
		}
		j, err := readJoinFile([]byte(s))
		wide := []byte{0xff, 0xfe}
		for _, u := range utf16.Encode([]rune(s)) {
			wide = binary.LittleEndian.AppendUint16(wide, u)
		}
		k, err2 := readJoinFile(wide)
		if j.secret != k.secret || !slices.Equal(j.flags, k.flags) || (err == nil) != (err2 == nil) {
			t.Errorf("in UTF-8 %+v, %v; in UTF-16 %+v, %v", j, err, k, err2)
		}
		if err != nil {
			for _, w := range strings.FieldsFunc(s, func(r rune) bool { return r == '-' || r == '\n' || r == ' ' }) {
				if len(w) == 8 && strings.ToUpper(w) == w && strings.ContainsAny(w, "ABCDEFGHJKMNPQRSTVWXYZ") && strings.ContainsAny(w, "0123456789") && strings.Contains(err.Error(), w) {
					t.Errorf("the error tells %q: %v", w, err)
				}
			}
			return
		}
		if !strings.Contains(j.secret, "-----BEGIN") {
			if _, err := peer.ParseToken(j.secret); err != nil {
				t.Errorf("%q is no token: %v", j.secret, err)
			}
		}
	})
}
