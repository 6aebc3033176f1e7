package web

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/apps"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
)

// TestSize limits what one browser loads: all files, and the texts of its language.
func TestSize(t *testing.T) {
	var common, texts int
	fs.WalkDir(static, ".", func(name string, _ fs.DirEntry, _ error) error {
		content := servedContent(name)
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		w.Write(content)
		w.Close()
		if strings.HasPrefix(name, "static/texts/") {
			texts = max(texts, packed.Len())
		} else {
			common += packed.Len()
		}
		return nil
	})
	t.Logf("%d bytes compressed", common+texts)
	if common+texts > 72_000 {
		t.Error("the web UI is larger than 72 kB")
	}
}

// constants returns the values of a type's constants in a file of package api.
func constants(t *testing.T, file, name string) (values []string) {
	t.Helper()
	source, err := os.ReadFile("../../api/" + file)
	for _, m := range regexp.MustCompile(` `+name+` += "([^"]+)"`).FindAllSubmatch(source, -1) {
		values = append(values, string(m[1]))
	}
	if len(values) == 0 {
		t.Fatalf("%s has no %s: %v", file, name, err)
	}
	return values
}

// TestTexts checks that each language has every text, with the same placeholders and commands, and that each code of a
// problem has its texts.
func TestTexts(t *testing.T) {
	read := func(name string) (texts map[string]string) {
		content, _ := static.ReadFile(name)
		if err := json.Unmarshal(content, &texts); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return texts
	}
	placeholders := func(text string) []string {
		return slices.Sorted(slices.Values(regexp.MustCompile(`\{\w+\}|\n|`+"`[^`]*`").FindAllString(text, -1)))
	}
	english := read("static/texts/en.json")
	languages, _ := fs.Glob(static, "static/texts/*")
	for _, name := range languages {
		texts := read(name)
		for key, text := range english {
			if texts[key] == "" || !slices.Equal(placeholders(text), placeholders(texts[key])) {
				t.Errorf("%s has %q for %q", name, texts[key], text)
			}
		}
	}
	var needed []string
	for _, c := range health.NewJudge(health.DefaultThresholds()).Conditions() {
		needed = append(needed, "condition."+string(c.Type), "remedy."+string(c.Type))
	}
	for _, code := range constants(t, "codes.go", "Code") {
		if kind, _, _ := strings.Cut(code, "."); kind != string(api.CodeCondition) {
			needed = append(needed, "problem."+kind, "advice."+code)
		}
	}
	for _, kind := range []struct{ file, name, group string }{
		{"workloads.go", "WorkloadState", "workload."},
		{"workloads.go", "Outcome", "forecast."},
		{"protection.go", "EditCode", "edit."},
		{"remedy.go", "Remedy", "recovery."},
		{"cause.go", "Cause", "cause."},
	} {
		for _, value := range constants(t, kind.file, kind.name) {
			needed = append(needed, kind.group+value)
		}
	}
	for _, variant := range constants(t, "codes.go", "Case") {
		advises := func(key string) bool { return strings.HasPrefix(key, "advice.") && strings.HasSuffix(key, "."+variant) }
		if !slices.ContainsFunc(slices.Collect(maps.Keys(english)), advises) {
			t.Errorf("there is no advice for the case %s", variant)
		}
	}
	for _, verb := range []api.Verb{api.VerbAppInstall, api.VerbAppUpdate, api.VerbAppMove, api.VerbAppPurge, api.VerbVolumeProtect} {
		for _, step := range append(plan.OperationOf(apps.Rules{}, verb).Steps, plan.OperationOf(volumes.Rules{}, verb).Steps...) {
			needed = append(needed, "app.step."+step)
		}
	}
	needed = append(needed, "app.step."+plan.Discard)
	scripts, _ := fs.Glob(static, "static/*.js")
	for _, name := range scripts {
		content, _ := static.ReadFile(name)
		for _, m := range regexp.MustCompile(`\bt\('([\w.]+)'`).FindAllStringSubmatch(string(content), -1) {
			needed = append(needed, m[1])
		}
	}
	for _, key := range needed {
		if english[key] == "" {
			t.Errorf("there is no text %s", key)
		}
	}
}

// forwards reports whether a server has a route for a GET request.
func forwards(s *Server, uri string) bool {
	w := httptest.NewRecorder()
	s.ServeHTTP(w, httptest.NewRequest(http.MethodGet, uri, nil))
	return w.Code != http.StatusNotFound && w.Code != http.StatusMethodNotAllowed
}

// TestViewsHaveRoutes checks that the server forwards all that the views poll.
func TestViewsHaveRoutes(t *testing.T) {
	s := New(Config{StateDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	scripts, _ := fs.Glob(static, "static/*.js")
	var polled []string
	for _, name := range scripts {
		content, _ := static.ReadFile(name)
		for _, m := range regexp.MustCompile(`'([^']+)'`).FindAllSubmatch(bytes.Join(regexp.MustCompile(`questions(?: =|:) \[.*?\]`).FindAll(content, -1), nil), -1) {
			polled = append(polled, string(m[1]))
		}
	}
	if !slices.Contains(polled, "notifications") || forwards(s, "/api/tokens") {
		t.Fatalf("the test is blind: it finds %q", polled)
	}
	for _, question := range polled {
		if !forwards(s, "/api/"+question) {
			t.Errorf("there is no route for %s", question)
		}
	}
}
