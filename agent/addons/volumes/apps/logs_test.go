package apps

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/kube"
)

func TestReadLogs(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("/api/v1/namespaces/app-wiki/pods", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"items": [{"metadata": {"name": "wiki-1", "namespace": "app-wiki"},
			"status": {"initContainerStatuses": [{"name": "setup"}], "containerStatuses": [{"name": "flood"}, {"name": "waiting"}]}}]}`)
	})
	mux.HandleFunc("/api/v1/namespaces/app-wiki/pods/wiki-1/log", func(w http.ResponseWriter, r *http.Request) {
		switch r.FormValue("container") {
		case "setup":
			fmt.Fprint(w, "\x1b[1;32mgreen\x1b[0m\n\n\x1b]0;title\a\xff\n")
		case "flood":
			lines, _ := strconv.Atoi(r.FormValue("tailLines"))
			fmt.Fprint(w, strings.Repeat(strings.Repeat("x", 16<<10)+"\n", lines-1), "newest")
		default:
			http.Error(w, "it waits to start", http.StatusBadRequest)
		}
	})
	server := httptest.NewServer(mux)
	defer server.Close()
	client, err := kube.OpenMaster(config.API{URL: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	logs, err := readLogs(t.Context(), client, "wiki")
	if err != nil || len(logs) != 3 {
		t.Fatalf("%d logs: %v", len(logs), err)
	}
	if want := []string{"green", "", " ]0;title ?"}; !slices.Equal(logs[0].Lines, want) {
		t.Errorf("the lines are %q, want %q", logs[0].Lines, want)
	}
	if text := strings.Join(logs[1].Lines, "\n"); len(text) > maxLogBytes/3 || !strings.HasSuffix(text, "…\nnewest") {
		t.Errorf("a large log has %d bytes, or lacks its end", len(text))
	}
	if !strings.Contains(logs[2].Error, "waits to start") {
		t.Errorf("a container without a log: %+v", logs[2])
	}
}

func FuzzLastLines(f *testing.F) {
	f.Add("a\r\n\x1b[31mb\xff\n" + strings.Repeat("\n", 300))
	f.Fuzz(func(t *testing.T, text string) {
		lines := lastLines(text, 2000)
		all := strings.Join(lines, " ")
		if len(lines) > maxLogLines || len(all) > 2000 || !utf8.ValidString(all) || strings.ContainsFunc(all, unicode.IsControl) {
			t.Errorf("%q", lines)
		}
	})
}
