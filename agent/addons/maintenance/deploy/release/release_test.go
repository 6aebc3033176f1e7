package release

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
	"unicode/utf16"

	"relevo.dev/relevo/agent/api"
)

const version = "v1.36.3+k3s1"

var program, images = bytes.Repeat([]byte("k3s"), 400_000), []byte("images")

func files() map[string][]byte {
	return map[string][]byte{"k3s-arm64": program, "k3s-airgap-images-arm64.tar.gz": images, "sha256sum-arm64.txt": fmt.Appendf(nil,
		"%x  k3s-airgap-images-arm64.tar.zst\n%[1]x  k3s-airgap-images-arm64.tar.gz\n%x  k3s-arm64\n", sha256.Sum256(images), sha256.Sum256(program))}
}

type quiet struct{}

func (quiet) Note(string)      {}
func (quiet) Count(_, _ int64) {}

// line is a source that gives at most each bytes of the program in one transfer.
type line struct {
	files   map[string][]byte
	each    int
	anew    bool // it cannot go on at an offset
	silent  bool // it hangs instead of breaking
	carried int
}

func (*line) String() string { return "the line" }

func (l *line) Open(ctx context.Context, name string, offset int64) (File, error) {
	text, ok := l.files[name]
	if !ok {
		return File{}, fs.ErrNotExist
	}
	if l.anew || offset > int64(len(text)) {
		offset = 0
	}
	rest := text[offset:]
	r := io.Reader(bytes.NewReader(rest))
	if name == "k3s-arm64" {
		if l.carried += min(len(rest), l.each); len(rest) > l.each {
			r = io.MultiReader(bytes.NewReader(rest[:l.each]), map[bool]io.Reader{false: iotest.ErrReader(io.ErrUnexpectedEOF), true: hangs{ctx}}[l.silent])
		}
	}
	return File{io.NopCloser(r), offset, int64(len(text))}, nil
}

type hangs struct{ context.Context }

func (h hangs) Read([]byte) (int, error) { <-h.Done(); return 0, h.Err() }

func TestFetch(t *testing.T) {
	wrong := files()
	wrong["k3s-arm64"] = program[1:]
	whole := len(program)
	for name, c := range map[string]struct {
		line
		there   map[string][]byte
		says    string
		carried int
	}{
		"in one piece":            {line: line{each: whole}, carried: whole},
		"it breaks twelve times":  {line: line{each: 100_000}, carried: whole},
		"it hangs":                {line: line{each: 500_000, silent: true}, carried: whole},
		"it is there":             {line: line{each: whole}, there: map[string][]byte{"k3s-arm64": program}},
		"another is there":        {line: line{each: whole}, there: map[string][]byte{"k3s-arm64": images}, carried: whole},
		"an earlier run":          {line: line{each: whole}, there: map[string][]byte{"k3s-arm64.part": program[:1000]}, carried: whole - 1000},
		"a power cut has torn it": {line: line{each: whole}, there: map[string][]byte{"k3s-arm64.part": make([]byte, 1000)}, carried: 2*whole - 1000},
		"it never gets further":   {line: line{each: 1000, anew: true}, says: "the transfer broke"},
		"a wrong sum":             {line: line{each: whole, files: wrong}, says: "its checksum is not"},
		"no sums":                 {line: line{files: map[string][]byte{}}, says: "the line has no sha256sum-arm64.txt"},
		"a web page":              {line: line{files: map[string][]byte{"sha256sum-arm64.txt": []byte("\n<html>log in")}}, says: "in line 2"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				if fill(t, dir, c.there); c.files == nil {
					c.files = files()
				}
				err := Fetch(t.Context(), &c.line, "arm64", dir, quiet{})
				got, absent := os.ReadFile(filepath.Join(dir, "k3s-arm64"))
				if c.says != "" {
					if err == nil || !strings.Contains(err.Error(), c.says) || absent == nil {
						t.Errorf("%v, and the program is there: %v", err, absent == nil)
					}
					return
				}
				archive, _ := os.ReadFile(filepath.Join(dir, "k3s-airgap-images-arm64.tar.gz"))
				if err != nil || !bytes.Equal(got, program) || !bytes.Equal(archive, images) || c.line.carried != c.carried {
					t.Errorf("%v, with %d and %d bytes after %d on the line", err, len(got), len(archive), c.line.carried)
				}
			})
		})
	}
}

func fill(t *testing.T, dir string, files map[string][]byte) {
	for name, text := range files {
		if err := errors.Join(os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755), os.WriteFile(filepath.Join(dir, name), text, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWeb(t *testing.T) {
	var asked []string
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked = append(asked, r.Host+r.URL.EscapedPath()+" "+r.Header.Get("Range"))
		switch name := path.Base(r.URL.Path); {
		case name == "v1.36":
			http.Redirect(w, r, "http://mirror.invalid/moved", http.StatusMovedPermanently)
		case name == "moved":
			http.Redirect(w, r, "https://forge.invalid/tag/v1.36.3%2Bk3s1", http.StatusFound)
		case files()[name] != nil:
			http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(files()[name]))
		default:
			http.NotFound(w, r)
		}
	}))
	defer proxy.Close()
	s := FromEnvironment(api.K3sSource{From: "http://ann:secret@mirror.invalid/k3s/"}, func(name string) string {
		return map[string]string{"INSTALL_K3S_CHANNEL_URL": "http://mirror.invalid/channels", "http_proxy": proxy.URL}[name]
	})
	src, got, err := Find(t.Context(), s, "1.36")
	if err != nil || got != version || strings.Contains(src.String(), "secret") {
		t.Fatal(src, got, err)
	}
	dir := t.TempDir()
	fill(t, dir, map[string][]byte{"k3s-arm64.part": program[:7]})
	if err := Fetch(t.Context(), src, "arm64", dir, quiet{}); err != nil || !strings.Contains(strings.Join(asked, "\n"), "mirror.invalid/k3s/v1.36.3%2Bk3s1/k3s-arm64 bytes=7-") {
		t.Error(err, asked)
	}
	if _, _, err := Find(t.Context(), s, "stabel"); err == nil || !strings.Contains(err.Error(), "use stable, latest") {
		t.Error(err)
	}

	secure := httptest.NewTLSServer(http.RedirectHandler(proxy.URL, http.StatusFound))
	defer secure.Close()
	if _, err := Check(t.Context(), webSource{secure.Client().Transport, secure.URL}, "arm64"); err == nil || !strings.Contains(err.Error(), "without TLS") {
		t.Errorf("a redirection away from TLS: %v", err)
	}
}

func TestFolder(t *testing.T) {
	stick := t.TempDir()
	for _, dir := range []string{"v1.9.11+k3s1", "V1.36.3%2BK3S1", "flat"} {
		for name, text := range files() {
			fill(t, filepath.Join(stick, dir), map[string][]byte{strings.ToUpper(name): text})
		}
	}
	for _, c := range []struct{ folder, wanted, want string }{
		{"", "", version}, {"", "v1.9", "v1.9.11+k3s1"}, {"", "1.36.3", version}, {"v1.9.11+k3s1", "stable", "v1.9.11+k3s1"}, {"flat", "1.30.2-k3s2", "v1.30.2+k3s2"},
		{"", "v1.35.1", "and not v1.35.1"}, {"flat", "", "name that with --version"}, {"gone", "", "findmnt"},
	} {
		src, got, err := Find(t.Context(), api.K3sSource{From: filepath.Join(stick, c.folder)}, c.wanted)
		if err != nil {
			got = err.Error()
		} else if images, err := Check(t.Context(), src, "arm64"); err != nil || !images {
			t.Error(c, images, err)
		} else if _, err := Check(t.Context(), src, "arm"); err == nil {
			t.Error(c, "has files for arm")
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// TestGive: a member gets the files of a release, and no other.
func TestGive(t *testing.T) {
	data := t.TempDir()
	fill(t, data, map[string][]byte{"k3s/" + version + "/k3s": []byte("program"), "k3s/" + version + "/secret": nil, "k3s/k3s": nil})
	give := func(version, file string) (string, error) {
		var out strings.Builder
		err := Give(t.Context(), &out, data, url.Values{api.ParamVersion: {version}, api.ParamFile: {file}, api.ParamOffset: {"3"}})
		return out.String(), err
	}
	if got, err := give(version, "k3s"); err != nil || got != "\x00\x00\x00\x00\x00\x00\x00\x07gram" {
		t.Errorf("%q, %v", got, err)
	}
	for _, c := range [][2]string{{version, "secret"}, {".", "k3s"}, {version, "../k3s"}} {
		if got, err := give(c[0], c[1]); err == nil || got != "" {
			t.Errorf("%q gives %q", c, got)
		}
	}
}

// TestSumsAsPeopleSaveThem: a list that went through an editor or PowerShell means the same.
func TestSumsAsPeopleSaveThem(t *testing.T) {
	sum := fmt.Sprintf("%x", sha256.Sum256(program))
	wide := []byte{0xff, 0xfe}
	for _, u := range utf16.Encode([]rune(sum + "  k3s\r\n")) {
		wide = append(wide, byte(u), byte(u>>8))
	}
	for _, text := range []string{sum + "  k3s", "\ufeff" + sum + " *k3s\r\n\r\n", "# ours\n" + strings.ToUpper(sum) + "\tdist/artifacts/k3s\n", string(wide)} {
		if sums, err := parseSums("sums", []byte(text)); err != nil || sums["k3s"] != sum {
			t.Errorf("%q: %v, %v", text, sums, err)
		}
	}
}

func FuzzSums(f *testing.F) {
	f.Add(files()["sha256sum-arm64.txt"])
	f.Add([]byte("V1.36.3-rc1%2Bk3s2"))
	f.Fuzz(func(t *testing.T, text []byte) {
		sums, _ := parseSums("sums", text)
		for _, sum := range sums {
			if len(sum) != 64 {
				t.Errorf("the sum %q", sum)
			}
		}
		if v := Version(string(text)); v != "" && (!IsVersion(v) || strings.ContainsAny(v, "/ \n")) {
			t.Errorf("the version %q", v)
		}
	})
}
