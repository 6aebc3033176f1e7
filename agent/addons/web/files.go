package web

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"
)

//go:embed static
var static embed.FS

// servedContent returns a file as a browser gets it. A script lacks its indentation, and the lines that only have a comment.
func servedContent(name string) (served []byte) {
	content, _ := static.ReadFile(name) // it is part of the program
	if path.Ext(name) != ".js" {
		return content
	}
	for line := range bytes.Lines(content) {
		if line = bytes.TrimLeft(line, " \t"); !bytes.HasPrefix(line, []byte("//")) {
			served = append(served, line...)
		}
	}
	return served
}

// handleFiles registers the files of the page. They say nothing about the cluster, and need no login.
func handleFiles(mux *http.ServeMux) {
	// Package mime would read the system's table of all types into memory.
	types := map[string]string{".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".json": "application/json", ".svg": "image/svg+xml"}
	fs.WalkDir(static, "static", func(name string, d fs.DirEntry, _ error) error {
		if d.IsDir() {
			return nil
		}
		content := servedContent(name)
		tag := fmt.Sprintf(`"%.8x"`, sha256.Sum256(content))
		mux.HandleFunc("GET "+strings.Replace(strings.TrimPrefix(name, "static"), "index.html", "{$}", 1), func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", types[path.Ext(name)]+"; charset=utf-8")
			w.Header().Set("Cache-Control", "no-cache")
			w.Header().Set("ETag", tag)
			http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(content))
		})
		return nil
	})
}
