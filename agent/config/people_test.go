package config

import (
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"
)

// board is a file as the manual shows one. The other files here are variants of it.
const board = `# K` + "\u00fc" + `che
cluster: home
node: n1
lease_ttl: 6s
voter: true
join:
  - 10.0.0.1
  - 10.0.0.2
candidate:
  control_plane:
    kind: k3s
  rehearsal:
    every: 168h
    at: "03:00"
    memory: 2048MiB
  vip:
    address: 10.0.0.9/24
    port: 6443
`

// TestSameResult changes the board's file as people, editors and Windows do. What relevo understands
// stays the same.
func TestSameResult(t *testing.T) {
	want := mustParse(t, board).YAML()
	variants := map[string]string{
		"Windows":           strings.ReplaceAll(board, "\n", "\r\n"),
		"old Mac":           strings.ReplaceAll(board, "\n", "\r"),
		"Windows-1252":      strings.Replace(board, "\u00fc", "\xfc", 1),
		"UTF-16":            utf16Text(board),
		"no-break spaces":   strings.ReplaceAll(board, "  ", "\u00a0 "),
		"invisible":         strings.Replace(board, "n1", "\u200bn1", 1),
		"trailing blanks":   strings.ReplaceAll(board, "\n", " \t\n"),
		"between two marks": "---\n" + board + "...\n",
	}
	for was, values := range map[string][]string{
		"6s":           {"6 s", "6sec", "6 seconds", "6S", "6000ms", "0.1 min", "'6s'"},
		"168h":         {"7d", "7 days", "1 week", "1w", "6d 24h", "6 days 24 hours"},
		"voter: true":  {"voter: yes", "voter: On", "voter: 'true'", "voter: TRUE"},
		"6443":         {"'6443'", "' 6443 '"},
		"10.0.0.9/24":  {"10.0.0.9 /24", "10.0.0.9 / 24"},
		`"03:00"`:      {"03:00", "3:00"},
		"2048MiB":      {"2048 MiB", "2048M", "2GiB", "2 GB"},
		"kind: k3s":    {"kind: K3s", "kind: 'k3s '"},
		"  - 10.0.0.1": {"  -  10.0.0.1 "},
	} {
		for _, v := range values {
			variants[v] = strings.Replace(board, was, v, 1)
		}
	}
	for name, text := range variants {
		c, err := parse(strings.NewReader(text), "relevo.yaml", hostN1)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if got := c.YAML(); got != want {
			t.Errorf("%s:\n%s", name, got)
		}
	}
}

func utf16Text(s string) string {
	out := []byte("\xff\xfe")
	for _, u := range utf16.Encode([]rune(s)) {
		out = binary.LittleEndian.AppendUint16(out, u)
	}
	return string(out)
}

// TestSlips makes the mistakes that people make. The message names the line, what was read there and
// what to write.
func TestSlips(t *testing.T) {
	for _, c := range []struct{ was, is, want string }{
		{"cluster: home", "cluster:home", `:2:1: a space is missing after the colon: write "cluster: home"`},
		{"node: n1", "node:n1", `:3:1: a space is missing after the colon: write "node: n1"`},
		{"    port: 6443", "    port:6443", `:18:5: a space is missing after the colon: write "port: 6443"`},
		{"node: n1", "node = n1", `:3:1: a colon and a space are needed after a key, and not =: write "node: n1"`},
		{"node: n1", "node=n1", `:3:1: a colon and a space are needed after a key, and not =: write "node: n1"`},
		{"#", ";", `:1:1: a comment begins with #, and not with ;`},
		{"# K\u00fcche", "; shed: the first", `:1:1: a comment begins with #, and not with ;`},
		{"# K\u00fcche", "// shed", `:1:1: a comment begins with #, and not with /`},
		{"# K\u00fcche", "```yaml", `:1:1: the backquotes around an example`},
		{"# K\u00fcche", "The shed\n========", `:1:1: "The shed" is text without a key: remove it, or put # in front`},
		{"  kind: k3s", "\tkind: k3s", `:11:4: YAML does not allow tabs for indentation: use spaces`},
		{"- 10.0.0.2", "– 10.0.0.2", `:8:3: an entry of a list begins with a hyphen, and not with –: write "- 10.0.0.2"`},
		{"- 10.0.0.2", "• 10.0.0.2", `:8:3: an entry of a list begins with a hyphen, and not with •: write "- 10.0.0.2"`},
		{`"03:00"`, "“03:00”", `:14:9: candidate.rehearsal.at: "“03:00”" has the quotes of a word processor: write "03:00"`},
		{"10.0.0.2", "„10.0.0.2“", `:8:5: join[1]: "„10.0.0.2“" has the quotes of a word processor: write "10.0.0.2"`},
		{`"03:00"`, `"03:00`, `:14:5: the value begins with ", and the same sign is missing at its end`},
		{"    port: 6443", "     port: 6443", `:18:6: is indented by 5, and the line above by 4`},
		{"    port: 6443", "   port: 6443", `:18:4: is indented by 3, and the lines above by 2 or 4`},
		{"node: n1", "node: %h", `:3:1: "%h" is not replaced here: remove this line, and the host name is used`},
		{"node: n1", "node: @n1", `:3:1: a value that begins with @ needs quotes: write "node: '@n1'"`},
		{"node: n1", "node: my: host", `:3:1: a value with a colon and a space needs quotes`},
		{"6s", "6,5s", `:4:12: lease_ttl: "6,5s" is not a duration: write a point, and not a comma; 3s to 1m are allowed`},
		{"168h", "2M", `"2M" is not a duration: the unit M may mean minutes or months: write m or d`},
		{"6s", "1h 6", `"1h 6" is not a duration: write a number with a unit`},
		{"168h", "999999999999 weeks", `it is longer than 292 years`},
		{"10.0.0.9/24", "10.0.0.300/24", `:17:14: candidate.vip.address: "10.0.0.300/24": an IPv4 address with its prefix length, such as 192.168.1.100/24 is needed: 300 is too large, and 0 to 255 are possible`},
		{"10.0.0.9/24", "10.0.0.009/24", `write 9, and not 009`},
		{"10.0.0.9/24", "10,0,0,9/24", `write points, and not commas`},
		{"10.0.0.9/24", "10.0.9/24", `it has 3 numbers, and 4 are needed`},
		{"10.0.0.9/24", "10.0.0.9/255.255.255.0", `write /24, and not /255.255.255.0`},
		{"- 10.0.0.2", "- 10.0.0.256", `:8:5: join[1]: "10.0.0.256" is not a host to join: host, host:port or [IPv6]:port is needed: 256 is too large`},
		{"- 10.0.0.2", "- 10.0.0.256:7946", `256 is too large`},
	} {
		text := strings.Replace(board, c.was, c.is, 1)
		_, err := parse(strings.NewReader(text), "relevo.yaml", hostN1)
		if err == nil || !strings.HasPrefix(err.Error(), "relevo.yaml:") || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s:\n  got  %v\n  want %s", c.is, err, c.want)
		}
	}
	for _, text := range []string{"cluster:home\n", "cluster: home\ngossip:\n  port:9000\n"} {
		if _, err := parse(strings.NewReader(text), "relevo.yaml", hostN1); err == nil || !strings.Contains(err.Error(), "a space is missing after the colon") {
			t.Errorf("%q: %v", text, err)
		}
	}
}
