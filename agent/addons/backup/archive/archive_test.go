package archive

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"filippo.io/age"
)

var database = bytes.Repeat([]byte("a page of the database "), 100)

func sample() Contents {
	return Contents{
		Cluster: "home", Datastore: "kine", At: time.Date(2026, 12, 26, 2, 0, 0, 0, time.UTC), Revision: 7, DatastoreBytes: int64(len(database)),
		Files: map[string][]byte{CAKeyFile: []byte("secret"), IdentityDir + "/etc/kubernetes/pki/còpia ca.crt": []byte("certificate")},
	}
}

func sealed(t testing.TB, recipients ...string) (file []byte, once []Key) {
	var out bytes.Buffer
	w, once, err := Seal(&out, recipients)
	if err == nil {
		err = errors.Join(Write(w, sample(), bytes.NewReader(database)), w.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return out.Bytes(), once
}

// open reads a file, and fails the test if that succeeds with anything but the sample.
func open(t testing.TB, file []byte, keys ...Key) error {
	t.Helper()
	bare, _, err := Unseal(bytes.NewReader(file), keys)
	if err != nil {
		return err
	}
	var got bytes.Buffer
	c, err := Read(bare, func(Manifest) (io.Writer, error) { return &got, nil })
	if err == nil && (!bytes.Equal(got.Bytes(), database) || !maps.EqualFunc(c.Files, sample().Files, bytes.Equal) || c.Revision != 7) {
		t.Errorf("it opens as something else: %+v", c)
	}
	return err
}

func newKey(t testing.TB) *age.X25519Identity {
	//lint:ignore SA1019 Most backups have a classic key.
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func TestKeys(t *testing.T) {
	ann, bob := newKey(t), newKey(t)
	file, once := sealed(t, ann.Recipient().String(), bob.Recipient().String())
	if err := open(t, file[:len(file)-100], ann); !errors.Is(err, ErrDamaged) {
		t.Errorf("one that is cut off: %v", err)
	}
	for who, keys := range map[string][]Key{"ann": {ann}, "bob, with another": {newKey(t), bob}, "the writer": once} {
		if err := open(t, file, keys...); err != nil {
			t.Errorf("%s: %v", who, err)
		}
	}
	if none, other := open(t, file), open(t, file, newKey(t)); !errors.Is(none, ErrEncrypted) || !errors.Is(other, ErrWrongKey) {
		t.Errorf("without a key: %v; with another: %v", none, other)
	}
}

func TestPostQuantumKey(t *testing.T) {
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	file, once := sealed(t, key.Recipient().String())
	parsed, err := ParseKeys([]byte("AGE-PLUGIN-YUBIKEY-1QQQ\n" + key.String()))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(open(t, file, parsed...), open(t, file, once...)); err != nil {
		t.Error(err)
	}
	if bytes.Contains(file, []byte("-> X25519 ")) {
		t.Error("a classic key opens the backup, too")
	}
}

func TestUnsupportedKeys(t *testing.T) {
	for _, text := range []string{"-----BEGIN OPENSSH PRIVATE KEY-----\n", "-----BEGIN RSA PRIVATE KEY-----\n", "ssh-ed25519 AAAA", "# slot 1\nAGE-PLUGIN-YUBIKEY-1QQQ"} {
		if _, err := ParseKeys([]byte(text)); err == nil || !strings.Contains(err.Error(), "not supported") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// TestDamage cuts a file off after each byte, and changes each. None may open as something else.
func TestDamage(t *testing.T) {
	key := newKey(t)
	plain, _ := sealed(t)
	encrypted, _ := sealed(t, key.Recipient().String())
	for _, file := range [][]byte{plain, encrypted} {
		if err := open(t, file, key); err != nil {
			t.Fatal(err)
		}
		for at := range file {
			if err := open(t, file[:at], key); !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrForeign) {
				t.Errorf("cut off at %d of %d: %v", at, len(file), err)
			}
			changed := bytes.Clone(file)
			changed[at] ^= 0x10
			if err := open(t, changed, key); err != nil && !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrForeign) && !errors.Is(err, ErrWrongKey) {
				t.Errorf("changed at %d: %v", at, err)
			}
		}
	}
}

type entry struct {
	tar.Header
	data []byte
}

// repacked returns the sample as a bare archive, after change. With sums, these are made right.
func repacked(t testing.TB, sums bool, change func([]entry) []entry) []byte {
	var in, out bytes.Buffer
	if err := Write(&in, sample(), bytes.NewReader(database)); err != nil {
		t.Fatal(err)
	}
	var all []entry
	for r := tar.NewReader(&in); ; {
		h, err := r.Next()
		if err != nil {
			break
		}
		data, _ := io.ReadAll(r)
		all = append(all, entry{*h, data})
	}
	w, list := tar.NewWriter(&out), ""
	for _, e := range change(all) {
		if e.Name == sumsFile && sums {
			e.data = []byte(list)
		}
		list += fmt.Sprintf("%x  %s\n", sha256.Sum256(e.data), e.Name)
		e.Size, e.Format, e.PAXRecords = int64(len(e.data)), tar.FormatUnknown, nil
		if err := w.WriteHeader(&e.Header); err != nil {
			t.Fatal(err)
		}
		w.Write(e.data)
	}
	w.Close()
	return out.Bytes()
}

func TestRefusals(t *testing.T) {
	const manifest, identity, key, db, sums = 0, 1, 2, 3, 4
	inManifest := func(was, now string) func([]entry) []entry {
		return func(e []entry) []entry {
			e[manifest].data = bytes.Replace(e[manifest].data, []byte(was), []byte(now), 1)
			return e
		}
	}
	renamed := func(name string) func([]entry) []entry {
		return func(e []entry) []entry { e[key].Name = name; return e }
	}
	for _, tt := range []struct {
		says   string
		sums   bool
		change func([]entry) []entry
	}{
		{"upgrade relevo on this host", true, inManifest(`"format": 1`, `"format": 2`)},
		{"upgrade relevo on this host", true, inManifest(`"format": 1`, `"format": 2, "term": "of another type"`)},
		{"no backup of relevo", true, inManifest(`"kine"`, `"postgres"`)},
		{"no backup of relevo", true, inManifest(`{`, `[`)},
		{"is the limit", true, inManifest(`"datastore_bytes": `, `"datastore_bytes": 99999999`)},
		{"is the limit", true, inManifest(`"other_bytes": `, `"other_bytes": 99999999`)},
		{"does not begin with backup.json", true, func(e []entry) []entry { return e[1:] }},
		{"leads out of it", true, renamed("../../etc/cron.d/x")},
		{"leads out of it", true, renamed("/etc/cron.d/x")},
		{"leads out of it", true, renamed("settings/etc/../../x")},
		{"leads out of it", true, renamed("settings/\x1b[2J")},
		{"twice", true, func(e []entry) []entry { e[key].Name = e[identity].Name; return e }},
		{"no plain file", true, func(e []entry) []entry {
			e[key].Typeflag, e[key].Linkname, e[key].data = tar.TypeSymlink, "/etc/shadow", nil
			return e
		}},
		{"not what its backup.json says", true, func(e []entry) []entry { e[db].data = make([]byte, 1<<20); return e }},
		{"not what its backup.json says", true, func(e []entry) []entry { e[key].data = make([]byte, 1<<20); return e }},
		{"cut off", true, func(e []entry) []entry { return append(e[:db], e[sums]) }},
		{"cut off", false, func(e []entry) []entry { return e[:sums] }},
		{"is missing", false, func(e []entry) []entry { return append(e[:key], e[db:]...) }},
		{"checksum of \"relevo/pki/ca.key\" is wrong", false, func(e []entry) []entry { e[key].data[0]++; return e }},
		{"has no checksum", false, func(e []entry) []entry { return append(e, entry{Name: "more"}) }},
	} {
		if err := open(t, repacked(t, tt.sums, tt.change)); err == nil || !strings.Contains(err.Error(), tt.says) {
			t.Errorf("want an error with %q, got %v", tt.says, err)
		}
	}
	for _, foreign := range []string{"", "SQLite format 3\x00" + strings.Repeat("x", 4000), "PK\x03\x04"} {
		if err := open(t, []byte(foreign)); !errors.Is(err, ErrForeign) {
			t.Errorf("%.20q: %v", foreign, err)
		}
	}
}

// TestRepacked: an archive opens that a person has unpacked, and packed again with tar.
func TestRepacked(t *testing.T) {
	err := open(t, repacked(t, false, func(all []entry) []entry {
		all[2], all[4] = all[4], all[2]
		for i := range all {
			all[i].Name = "./" + all[i].Name
		}
		return append([]entry{{Name: "./", Typeflag: tar.TypeDir}}, all...)
	}))
	if err != nil {
		t.Error(err)
	}
}

func TestParseKeys(t *testing.T) {
	key := newKey(t)
	file := "# created: 2026-12-26T02:00:00Z\n# public key: " + key.Recipient().String() + "\n" + key.String() + "\n"
	wide := "\xff\xfe"
	for _, c := range utf16.Encode([]rune(file)) {
		wide += string([]byte{byte(c), byte(c >> 8)})
	}
	for _, text := range []string{file, "\ufeff" + strings.ReplaceAll(file, "\n", "\r\n"), wide, " " + strings.ToLower(key.String()), "Public key: age1x\n\"" + key.String() + "\""} {
		if keys, err := ParseKeys([]byte(text)); err != nil || len(keys) != 1 || fmt.Sprint(keys[0]) != key.String() {
			t.Errorf("%.30q…: %d keys, %v", text, len(keys), err)
		}
	}
	for text, says := range map[string]string{"#\n" + key.Recipient().String(): "line 2 is a public key", key.String()[:70]: "line 1 is no private key", "": "no line", "age-encryption.org/v1\n": "age -d"} {
		if _, err := ParseKeys([]byte(text)); err == nil || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), key.String()[20:40]) {
			t.Errorf("want an error with %q and without the key, got %v", says, err)
		}
	}
}

// FuzzRead: whatever opens has no more than it says, and no name that leads outside.
func FuzzRead(f *testing.F) {
	plain, _ := sealed(f)
	f.Add(plain)
	f.Add(repacked(f, false, func(e []entry) []entry { return e }))
	f.Fuzz(func(t *testing.T, file []byte) {
		ParseKeys(file)
		bare, _, err := Unseal(bytes.NewReader(file), nil)
		if err != nil {
			return
		}
		c, err := Read(bare, Discard)
		if err != nil {
			return
		}
		left := c.OtherBytes
		for name, data := range c.Files {
			if left -= int64(len(data)); left < 0 || strings.HasPrefix(name, "/") || strings.Contains("/"+name+"/", "/../") {
				t.Errorf("%q with %d bytes", name, len(data))
			}
		}
	})
}
