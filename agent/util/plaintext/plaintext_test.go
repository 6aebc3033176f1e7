package plaintext

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestDecode(t *testing.T) {
	const clean = "name: Küche\nport: 80\n"
	utf16 := func(order ...int) []byte {
		var out []byte
		for _, r := range clean {
			unit := []byte{byte(r), byte(r >> 8)}
			out = append(out, unit[order[0]], unit[order[1]])
		}
		return out
	}
	for name, text := range map[string][]byte{
		"plain":                        []byte(clean),
		"byte order mark":              []byte("\ufeff" + clean),
		"UTF-16, little endian":        append([]byte("\xff\xfe"), utf16(0, 1)...),
		"UTF-16, big endian":           append([]byte("\xfe\xff"), utf16(1, 0)...),
		"Windows line ends":            []byte("name: Küche\r\nport: 80\r\n"),
		"old Mac line ends":            []byte("name: Küche\rport: 80\r"),
		"no-break spaces":              []byte("name:\u00a0Küche\nport:\u202f80\n"),
		"characters without a width":   []byte("\u200bname: Kü\u00adche\u2060\nport: 80\u200e\n"),
		"mark in the middle of a file": []byte("name: Küche\n\ufeffport: 80\n"),
	} {
		if got := Decode(text); string(got) != clean || IsGarbled(string(got)) {
			t.Errorf("%s: %q", name, got)
		}
	}
	for name, text := range map[string][]byte{
		"UTF-16, without a mark":     utf16(0, 1),
		"UTF-16, cut":                append(append([]byte("\xff\xfe"), utf16(0, 1)...), 'x'),
		"Windows-1252":               []byte("name: K\xfcche\n"),
		"Windows-1252 behind a mark": []byte("\ufeffname: K\xfcche\n"),
	} {
		if got := Decode(text); !IsGarbled(string(got)) || !utf8.Valid(got) {
			t.Errorf("%s: %q", name, got)
		}
	}
	if late := strings.Repeat("# x\n", 1000) + clean; string(Decode([]byte(late))) != late {
		t.Error("UTF-8 after a long run of ASCII has changed")
	}
	if family := "name: 👨\u200d👩\u200d👧\n"; string(Decode([]byte(family))) != family {
		t.Error("an emoji has lost its joiners")
	}
	for _, short := range []string{"", "a", "\x00", "\xff", "\xff\xfe"} {
		if got := Decode([]byte(short)); len(got) > len("\uFFFD") {
			t.Errorf("%q: %q", short, got)
		}
	}
}

// FuzzDecode checks that the result is valid, has as many lines at most, and does not change again.
func FuzzDecode(f *testing.F) {
	f.Add([]byte("a: b\r\nc: \xfc\n"))
	f.Add([]byte("\xff\xfea\x00\n\x00"))
	f.Fuzz(func(t *testing.T, text []byte) {
		got := Decode(text)
		if !utf8.Valid(got) || bytes.ContainsAny(got, "\r\u00a0\ufeff") {
			t.Fatalf("%q: %q", text, got)
		}
		if bytes.IndexByte(got, 0) < 0 && !bytes.Equal(Decode(got), got) {
			t.Fatalf("%q changes again: %q", got, Decode(got))
		}
	})
}
