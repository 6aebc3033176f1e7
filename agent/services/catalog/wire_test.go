package catalog

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/avahi"
)

// TestHostile checks that a member cannot speak for another one, and that harmful parts of a
// list are removed.
func TestHostile(t *testing.T) {
	got, err := decodeEntries([]byte(`[{"id":"a","name":"x\u001b[2J","type":"_http._tcp","node":"n9","port":80,"origin":"file","health":"splendid","txt":["a=\u202eb"],"since":"0001-01-01T00:00:00Z","addrs":["fe80::1%eth0","0.0.0.0"]},
		{"id":"b","name":"y","type":"_http._tcp","port":80,"origin":"root"},{"name":"no id"},{}]`), "n2")
	if err != nil || len(got) != 1 {
		t.Fatalf("%+v %v", got, err)
	}
	if e := got[0]; e.Node != "n2" || e.Owner != "n2" || e.Health != Unchecked || strings.ContainsAny(e.Name+e.TXT[0], "\x1b\u202e") || e.Addrs[0].Zone() != "" {
		t.Errorf("%+v", e)
	}
	for _, bad := range []string{"", "{}", "null", `[{"port":"80"}]`, `[1]`, `[{"id":"a"}`, "[" + strings.Repeat(" ", maxList+5) + "]"} {
		if got, err := decodeEntries([]byte(bad), "n2"); err == nil && bad != `[{"id":"a"}` {
			t.Errorf("%.20q is read: %v", bad, got)
		} else if err != nil && strings.Contains(err.Error(), "%!") {
			t.Errorf("%.20q: %v", bad, err)
		}
	}
	many := "[" + strings.Repeat(`{"id":"a","name":"x","type":"t","port":1,"origin":"file"},`, 3000)
	many = many[:len(many)-1] + "]"
	if got, err := decodeEntries([]byte(many), "n2"); err != nil || len(got) != maxEntries {
		t.Errorf("%d entries, %v", len(got), err)
	}
}

// TestFullTexts checks that other members get all texts of a service that has as many as it may, as a
// printer, and a service without a port. An earlier release reads up to 1300 bytes as well, and lists of
// up to 384 KiB.
func TestFullTexts(t *testing.T) {
	var txt []string
	for _, size := range []int{255, 255, 255, 255, 255, 19} { // with their length bytes, 1300
		txt = append(txt, "k="+strings.Repeat("x", size-2))
	}
	if _, err := avahi.AddTXT(txt, "k"); err == nil {
		t.Error("there is room for more texts")
	}
	var l list
	l.encode([]Entry{{ID: "p", Name: "Printer", Type: "_ipp._tcp", Port: 631, Origin: File, TXT: txt, Subtypes: []string{"_universal"}},
		{ID: "d", Name: "pi", Type: "_device-info._tcp", Origin: File}}, nil, false)
	got, err := decodeEntries(l.text, "n2")
	if err != nil || len(got) != 2 || !slices.Equal(got[0].TXT, txt) || len(got[0].Subtypes) != 1 || got[1].Port != 0 || len(l.problems) > 0 {
		t.Errorf("%+v %v %v", got, err, l.problems)
	}
	if maxTXTSum > 1300 || maxList > 384<<10 {
		t.Error("an earlier release would refuse or cut the list")
	}
}

func FuzzDecodeEntries(f *testing.F) {
	f.Add([]byte(`[{"id":"a","name":"x","type":"_http._tcp","port":80,"origin":"file","health":"ok","txt":["a=b"],"since":"2026-11-25T00:00:00Z","addrs":["10.0.0.1"]}]`))
	f.Add([]byte(`[{"since":"9999-12-31T23:59:59-23:59","id":"a","name":"x","type":"t","origin":"cloudy"}]`))
	f.Add([]byte("[]"))
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := decodeEntries(b, "n1")
		if err != nil {
			return
		}
		// A list that was read can be sent again without loss.
		var l list
		l.encode(got, nil, false)
		again, err := decodeEntries(l.text, "n1")
		if err != nil || len(again) != len(got) {
			t.Fatalf("%d entries, then %d: %v", len(got), len(again), err)
		}
	})
}

func FuzzTag(f *testing.F) {
	f.Add("AAAA.1.AAAAAAAAAAA")
	f.Add("..")
	f.Fuzz(func(t *testing.T, s string) {
		h, err := parseTag(s)
		if err != nil {
			return
		}
		if again, err := parseTag(h.tag()); err != nil || again != h || len(h.tag()) > 32 {
			t.Fatalf("%+v is written as %q: %+v %v", h, h.tag(), again, err)
		}
	})
}

// TestTextsKeepTheirBytes: a text that is shown with escapes is announced as it was declared, also after the way to another
// member.
func TestTextsKeepTheirBytes(t *testing.T) {
	want := []string{"key=\x00\xff\x1b", "tab=a\tb", "plain=1"}
	e, _ := Entry{ID: "x", Name: "Living\u00a0Room", Type: "_http._tcp", Origin: File, TXT: want}.clean()
	var sent Entry
	text, err := json.Marshal(e)
	if err := errors.Join(err, json.Unmarshal(text, &sent)); err != nil {
		t.Fatal(err)
	}
	if sent, _ = sent.clean(); !slices.Equal(sent.Texts(), want) || sent.TXT[0] != `key=\x00\xff\x1b` || sent.Name != "Living\u00a0Room" {
		t.Errorf("%q shows %q, and has %q", sent.Name, sent.TXT, sent.Texts())
	}
}
