package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
)

// root is the project's directory.
const root = "../.."

// page is a page of the manual.
type page struct {
	path     string // below root
	prose    string // the text outside of code blocks
	fences   []fence
	headings []string
}

// fence is a code block.
type fence struct {
	language, text string
	line           int // of its first line
}

// readManual reads README.md and all pages below docs/.
func readManual(t *testing.T) (pages []page) {
	t.Helper()
	paths := []string{"README.md"}
	err := filepath.WalkDir(filepath.Join(root, "docs"), func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".md") {
			path, err = filepath.Rel(root, path)
			paths = append(paths, path)
		}
		return err
	})
	if err != nil || len(paths) < 2 {
		t.Fatalf("%d pages: %v", len(paths), err)
	}
	for _, path := range paths {
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			t.Fatal(err)
		}
		pages = append(pages, parse(path, string(text)))
	}
	return pages
}

func parse(path, text string) page {
	p := page{path: path}
	var open *fence
	for i, line := range strings.Split(text, "\n") {
		language, edge := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case edge && open == nil:
			open = &fence{language: language, line: i + 2}
		case edge:
			p.fences = append(p.fences, *open)
			open = nil
		case open != nil:
			open.text += line + "\n"
			continue
		case strings.HasPrefix(line, "#"):
			p.headings = append(p.headings, strings.TrimSpace(strings.TrimLeft(line, "#")))
		}
		p.prose += line + "\n"
	}
	return p
}

// anchors returns the anchors that GitHub gives the headings of a page.
func (p page) anchors() (out []string) {
	for _, h := range p.headings {
		out = append(out, strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case unicode.IsLetter(r), unicode.IsDigit(r), r == '-', r == '_':
				return unicode.ToLower(r)
			}
			return -1
		}, h))
	}
	return out
}

var link = regexp.MustCompile(`\]\(([^)\s]+)\)`)

// TestLinks checks the links between pages and to headings.
func TestLinks(t *testing.T) {
	pages := readManual(t)
	for _, p := range pages {
		for _, m := range link.FindAllStringSubmatch(p.prose, -1) {
			if strings.Contains(m[1], "://") || strings.HasPrefix(m[1], "mailto:") {
				continue
			}
			file, anchor, _ := strings.Cut(m[1], "#")
			path := p.path
			if file != "" {
				path = filepath.Join(filepath.Dir(p.path), file)
			}
			if _, err := os.Stat(filepath.Join(root, path)); err != nil {
				t.Errorf("%s: the link %s leads nowhere", p.path, m[1])
				continue
			}
			i := slices.IndexFunc(pages, func(o page) bool { return o.path == path })
			if anchor != "" && (i < 0 || !slices.Contains(pages[i].anchors(), anchor)) {
				t.Errorf("%s: the link %s leads to no heading", p.path, m[1])
			}
		}
	}
}
