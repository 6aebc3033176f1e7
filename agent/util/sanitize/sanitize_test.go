package sanitize

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestText(t *testing.T) {
	for in, want := range map[string]string{"": "", "1234567890": "1234567890", "12345678901": "1234567…", "123456ä8901": "123456…"} {
		if got := Text(in, 10); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
	if bytes.ContainsRune([]byte(Text(strings.Repeat("ä", 99), 20)), utf8.RuneError) {
		t.Error("a letter was cut in half")
	}
}
