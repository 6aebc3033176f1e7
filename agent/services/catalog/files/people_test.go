package files

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"relevo.dev/relevo/agent/util/plaintext"

	"relevo.dev/relevo/avahi"
)

// utf16File returns a text as Notepad saves it as "Unicode".
func utf16File(text string) []byte {
	out := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(text)) {
		out = append(out, byte(unit), byte(unit>>8))
	}
	return out
}

// TestYAMLAsPeopleSaveIt checks that each form gives the same services as the clean one.
func TestYAMLAsPeopleSaveIt(t *testing.T) {
	const clean = "# Über\n- name: Büro\n  type: _http._tcp\n  port: 8080\n  cloudy: true\n  check: {tcp: true, interval: 30s}\n"
	want, errs := ParseYAML("f", []byte(clean))
	if len(errs) > 0 || len(want) != 1 || !want[0].Public || want[0].Check.Interval != 30*time.Second {
		t.Fatalf("%+v %v", want, errs)
	}
	typed := func(from, to string) []byte { return []byte(strings.Replace(clean, from, to, 1)) }
	for what, text := range map[string][]byte{
		"UTF-16":                       utf16File(clean),
		"Windows-1252 in a comment":    typed("Ü", "\xdc"),
		"indented by no-break spaces":  []byte(strings.ReplaceAll(clean, "  ", "\u00a0 ")),
		"a port in quotes":             typed("8080", `"8080"`),
		"yes":                          typed("true", "yes"),
		"On, in quotes":                typed("true", "'On'"),
		"yes, for the check":           typed("tcp: true", "tcp: yes"),
		"a space before the unit":      typed("30s", "30 s"),
		"a word as unit":               typed("30s", "30 Seconds"),
		"half a minute":                typed("30s", "0.5 min"),
		"a type as avahi-browse shows": typed("_http._tcp", "_http._tcp.local"),
		"a type in capitals":           typed("_http._tcp", "_http._TCP"),
		"round quotes":                 typed("Büro", "„Büro“"),
	} {
		if got, errs := ParseYAML("f", text); len(errs) > 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v %v", what, got, errs)
		}
	}
	for line, text := range map[int][]byte{2: typed("ü", "\xfc"), 1: utf16File(clean)[2:]} {
		if got, errs := ParseYAML("f", text); len(got) > 0 || len(errs) != 1 || errs[0].Line != line || errs[0].Msg != plaintext.SaveAsUTF8 {
			t.Errorf("another encoding in line %d: %+v %v", line, got, errs)
		}
	}
	for written, want := range map[string]string{"2024": "2024", "1.10": "1.10", "yes": "yes", "'“x”'": "“x”", "“x": "“x", "“a” or “b”": "“a” or “b”", "“Anna’s”": "Anna’s", "« x »": "x"} {
		got, errs := ParseYAML("f", []byte("name: "+written+"\ntype: _http._tcp\nport: 80\n"))
		if len(errs) > 0 || got[0].Name != want {
			t.Errorf("the name %s: %+v %v", written, got, errs)
		}
	}
}

// TestTextLeftOut checks that a text without room costs no service, and is not left out silently.
func TestTextLeftOut(t *testing.T) {
	long := strings.Repeat("x", 300)
	got, errs := ParseYAML("f", []byte("name: x\ntype: _http._tcp\nport: 80\ntxt: {a: "+long+", b: c}\n"))
	if len(got) != 1 || !slices.Equal(got[0].TXT, []string{"b=c"}) || len(errs) != 1 || !strings.HasPrefix(errs[0].Error(), "f:4:10: txt: the text a is left out: it has 302 bytes, 255 are allowed") {
		t.Errorf("%+v %v", got, errs)
	}
	got, errs = ParseXML("f", []byte(strings.Replace(group, "path=/a&amp;b", "pdl="+long, 1)))
	if len(got) != 2 || len(got[0].TXT) != 3 || got[0].TXT[0] != "pdl="+long[:251] || len(errs) != 1 || !strings.HasPrefix(errs[0].Error(), "f:10:5: txt-record: it has 304 bytes, and only the first 255 are announced") {
		t.Errorf("%+v %v", got, errs)
	}
}

// TestXMLAsPeopleSaveIt checks that each encoding gives the same services.
func TestXMLAsPeopleSaveIt(t *testing.T) {
	german := strings.Replace(group, "Page of", "Seite für", 1)
	want, errs := ParseXML("f", []byte(german))
	if len(errs) > 0 || len(want) != 2 || want[0].Name != "Seite für %h" {
		t.Fatalf("%+v %v", want, errs)
	}
	declared := func(encoding string) string {
		return strings.Replace(german, `1.0"`, `1.0" encoding="`+encoding+`"`, 1)
	}
	latin1 := func(text string) []byte { return []byte(strings.ReplaceAll(text, "ü", "\xfc")) }
	for what, text := range map[string][]byte{
		"UTF-16": utf16File(german), "declared UTF-16": utf16File(declared("UTF-16")), "UTF-16, declared UTF-8": utf16File(declared("UTF-8")),
		"Latin-1": latin1(declared("ISO-8859-1")), "Windows-1252": latin1(declared("windows-1252")),
		"UTF-8, declared Latin-1": []byte(declared("iso-8859-1")), "declared utf-8": []byte(declared("utf-8")),
	} {
		if got, errs := ParseXML("f", text); len(errs) > 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v %v", what, got, errs)
		}
	}
	for what, text := range map[string][]byte{
		"not declared": latin1(german), "declared wrongly": latin1(declared("UTF-8")), "an unknown encoding": latin1(declared("x")),
		"UTF-16 without a mark": utf16File(german)[2:],
	} {
		if got, errs := ParseXML("f", text); len(got) > 0 || len(errs) != 1 || errs[0].Msg != plaintext.SaveAsUTF8 {
			t.Errorf("%s: %+v %v", what, got, errs)
		}
	}
}

// TestTooManyServices checks that those beyond the limit are not left out silently.
func TestTooManyServices(t *testing.T) {
	one := "<service><type>_http._tcp</type></service>\n"
	got, errs := ParseXML("f", []byte("<service-group><name>x</name>\n"+strings.Repeat(one, maxServices+2)+"</service-group>"))
	if len(got) != maxServices || len(errs) != 1 || !strings.HasPrefix(errs[0].Error(), "f:202:1: only the first 200 services") {
		t.Errorf("%d services, %v", len(got), errs)
	}
	if got, errs := ParseYAML("a.yaml", []byte(group)); len(got) != 2 || len(errs) > 0 {
		t.Errorf("XML with the name of a YAML file: %+v %v", got, errs)
	}
}

// TestXMLOfAvahi has the kinds of services that people copy for backups and printers. avahi-daemon
// takes them.
func TestXMLOfAvahi(t *testing.T) {
	formats := strings.Repeat("image/x-0,", 20)
	got, errs := ParseXML("f", []byte(`<service-group><name replace-wildcards="yes">%h</name>
<service><type>_adisk._tcp</type><port>9</port><txt-record>sys=adVF=0x100</txt-record><txt-record>dk0=adVN=Disk,adVF=0x82</txt-record></service>
<service><type>_device-info._tcp</type><port>0</port><txt-record>model=RackMac</txt-record></service>
<service><type>_device-info-of-a-long-name._tcp</type><txt-record></txt-record></service>
<service><type>_ipp._tcp</type><subtype>_universal._sub._ipp._tcp</subtype><subtype>odd</subtype><port>631</port>
<txt-record>a=`+formats+`</txt-record><txt-record>b=`+formats+`</txt-record><txt-record>c=`+formats+`</txt-record></service></service-group>`))
	if len(errs) != 1 || !strings.HasPrefix(errs[0].Error(), `f:5:76: the subtype is left out: "odd"`) || len(got) != 4 {
		t.Fatalf("%+v %v", got, errs)
	}
	for i, port := range []int{9, 0, 0, 631} {
		s := avahi.Service{Name: "pi", Type: got[i].Type, Port: got[i].Port, TXT: got[i].TXT, Subtypes: got[i].Subtypes}
		if err := s.Check(); err != nil || s.Port != port {
			t.Errorf("%+v %v", s, err)
		}
	}
	if p := got[3]; len(p.TXT) != 3 || !slices.Equal(p.Subtypes, []string{"_universal"}) {
		t.Errorf("%+v", p)
	}
}

// TestNames checks that a file is read in spite of what Windows and editors do to its name, and that
// no other file is passed over silently.
func TestNames(t *testing.T) {
	const service = "name: A\ntype: _http._tcp\nport: 80\n"
	for name, want := range map[string]string{
		"a.yaml": "1", "a.yml": "1", "A.YAML": "1", "a.yaml.txt": "1", "A.Yaml.TXT": "1", "a.service": "2", "A.SERVICE": "2", "a.service.xml": "2", "readme.yaml": "1", "a.old.yaml": "1",
		".a.yaml": "0", "a.yaml~": "0", "a.yaml.bak": "0", "a.service.dpkg-old": "0", "a.yaml.disabled": "0", "README.txt": "0",
		"a.txt": "is not read", "a.xml": "is not read", "a": "is not read", "a.json": "is not read",
	} {
		dir, text := t.TempDir(), service
		if strings.Contains(strings.ToLower(name), ".service") {
			text = group
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		entries, _, problems := parse(read(dir), "n1")
		got := fmt.Sprint(len(entries))
		if len(problems) > 0 {
			got = strings.TrimPrefix(problems[0].Text, filepath.Join(dir, name)+": ")
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	dir := t.TempDir()
	put(t, dir, "a.yaml", service)
	put(t, dir, "a.yaml.txt", service)
	if entries, _, problems := parse(read(dir), "n1"); len(entries) != 1 || len(problems) != 1 || !strings.Contains(problems[0].Text, "because a.yaml is there") {
		t.Errorf("both: %+v %v", entries, problems)
	}
}
