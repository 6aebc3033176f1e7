package peering

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/netip"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/services/dns"
)

func key(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

var invitation = Invitation{key(1)[:SecretSize], key(2), "home", []string{"192.0.2.1:7947", "[2001:db8::1]:1", "home.example.org:443"}}

func TestInvitationAsPeopleBringIt(t *testing.T) {
	line := invitation.Line()
	for _, text := range []string{line, strings.ToUpper(line), "> " + line[:4] + "\r\n> " + line[4:] + "\r\n", "\ufeff“" + line + "”.", "sudo relevo domain accept " + line} {
		if got, err := ParseInvitation(text); err != nil || !reflect.DeepEqual(got, invitation) {
			t.Errorf("%q: %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{line[:len(line)-8], line[:20] + "7" + line[21:], linePrefix} {
		if _, err := ParseInvitation(text); err == nil || !strings.Contains(err.Error(), "copy the whole line") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func FuzzInvitation(f *testing.F) {
	f.Add([]byte(invitation.Line()))
	f.Add(append(make([]byte, 48), "home a:1 [::1]:2"...))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, line := range []string{string(b), encodeLine(b)} {
			i, err := ParseInvitation(line)
			if again, _ := ParseInvitation(i.Line()); err == nil && (!reflect.DeepEqual(i, again) || strings.ContainsFunc(fmt.Sprint(i), unicode.IsControl)) {
				t.Errorf("%+v is read again as %+v", i, again)
			}
		}
	})
}

func TestBooksBecomeOne(t *testing.T) {
	invited := Record{ID: ID(nil), Number: 1, Expires: 100, OwnCA: "a"}
	if now := time.Unix(99, 0); invited.Open(now, "a") != nil || invited.Open(now, "b") == nil {
		t.Error("an invitation must be good as long as its CA is, and no longer")
	}
	accepted := invited
	accepted.Name, accepted.FirstCA, accepted.CA = "school", key(5), key(5)
	rotated, moved, revoked, rival := accepted, accepted, invited, accepted
	rotated.CA, rotated.CAChanges = key(1), 1
	moved.Addrs, moved.AddrChanges = []string{"192.0.2.1:1"}, 1
	revoked.Ended = RevokedHere
	rival.FirstCA, rival.CA = key(6), key(6)
	states := []Record{invited, accepted, rotated, moved, revoked, rival}
	for _, a := range states {
		for _, b := range states {
			for _, c := range states {
				if x, y := (Book{}).With(a, b, c), (Book{}).With(c, b).With(a, b); x.Digest() != y.Digest() {
					t.Fatalf("the order matters:\n%+v\n%+v", x, y)
				}
			}
		}
	}
	book := Book{}.With(rotated, moved, accepted, invited)
	if r := book.Active()[0]; !r.CA.Equal(rotated.CA) || len(r.Addrs) != 1 {
		t.Errorf("a change was undone: %+v", r)
	}
	for _, end := range []Record{revoked, rival} {
		if b := book.With(end).With(rotated).Active(); len(b) > 0 {
			t.Errorf("in force after %+v", end)
		}
	}
	for i := range 100 {
		book = book.With(Record{ID: ID([]byte{byte(i)}), Number: book.Next()})
	}
	if len(book) != maxInvitations+1 || len(book.Active()) != 1 {
		t.Errorf("after many invitations: %d records, %d in force", len(book), len(book.Active()))
	}
}

func FuzzBook(f *testing.F) {
	seed, _ := json.Marshal(Book{{ID: ID(nil)}, {ID: ID(nil), Name: "a", FirstCA: key(1), CA: key(1)}, {ID: "short"}})
	f.Add(seed)
	f.Fuzz(func(t *testing.T, text []byte) {
		var records Book
		json.Unmarshal(text, &records)
		book := Book{}.With(records...)
		if book.With(book...).Digest() != book.Digest() || slices.ContainsFunc(book, func(r Record) bool { return !r.isValid() }) {
			t.Errorf("%+v", book)
		}
	})
}

func TestWhatIsSentIsAccepted(t *testing.T) {
	for _, texts := range []int{0, 5} {
		s := dns.Service{Name: "x", Type: "_http._tcp", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, TXT: slices.Repeat([]string{strings.Repeat("<", 250)}, texts)}
		text, left := EncodeServices(slices.Repeat([]dns.Service{s}, 300))
		var wire bytes.Buffer
		Message{Services: text}.Write(&wire)
		if _, err := ReadMessage(bytes.NewReader(wire.Bytes()), MaxFirst); err == nil {
			t.Error("a stranger may send as much")
		}
		m, _ := ReadMessage(&wire, MaxMessage)
		if got, err := DecodeServices(m.Services); err != nil || left == 0 || len(got)+left != 300 {
			t.Errorf("%d arrive, %d are left out: %v", len(got), left, err)
		}
	}
}

func FuzzServices(f *testing.F) {
	f.Add([]byte(`[{"name":"a\u001b[2J","type":"_http._tcp","addrs":["127.0.0.1","::ffff:127.0.0.1","fe80::1","2001:db8::1%\n","192.0.2.1"],"txt":["\n"]},{"name":"b","type":"_a\n._tcp","addrs":["192.0.2.1"]}]`))
	f.Add([]byte("[" + strings.Repeat(`{"name":"a","type":"_a._udp","addrs":["192.0.2.1"]},`, MaxServices+1) + "{}]"))
	f.Fuzz(func(t *testing.T, text []byte) {
		services, _ := DecodeServices(text)
		for i, s := range services {
			local := slices.ContainsFunc(s.Addrs, func(a netip.Addr) bool { return a.IsLoopback() || a.IsLinkLocalUnicast() })
			if i >= MaxServices || local || strings.ContainsFunc(fmt.Sprint(s), unicode.IsControl) {
				t.Fatalf("service %d: %+v", i, s)
			}
		}
	})
}

func FuzzList(f *testing.F) {
	dir := f.TempDir()
	peer.Init(dir, filepath.Join(dir, "gossip"), "home", "n1")
	ca, err := peer.LoadAuthority(dir)
	if err != nil {
		f.Fatal(err)
	}
	f.Add([]byte(`{"sequence":2,"end":9000000000000000000,"addrs":["127.0.0.1:1","192.0.2.1:0","192.0.2.1:1"]}`))
	f.Add([]byte("\x00\x00\x00\x0f{\"list\":\"e30=\"}"))
	f.Fuzz(func(t *testing.T, text []byte) {
		r := Receiver{CA: ca.PublicKey(), Sequence: 1}
		m, _ := ReadMessage(bytes.NewReader(text), MaxMessage)
		if _, err := r.Receive(m.Signed, 0); err == nil {
			t.Error("a list counts that was not signed")
		}
		l, err := r.Receive(Signed{List: text, Signature: ca.Sign(listKind, text)}, 0)
		if err == nil && (l.End > Life || l.Sequence < 2 || !validAddrs(l.Addrs) || slices.Contains(l.Addrs, "127.0.0.1:1")) {
			t.Errorf("%+v", l)
		}
	})
}
