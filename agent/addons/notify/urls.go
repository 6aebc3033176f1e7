package notify

import (
	"encoding/json"
	"fmt"
	"path/filepath"

	"relevo.dev/relevo/agent/util/durable"
)

// StoredURLs returns the URLs of the targets in a data directory, so that a bug report can be cleared of them.
func StoredURLs(dataDir string) ([]string, error) {
	path := filepath.Join(dataDir, bookFile)
	text, err := durable.ReadBounded(path, maxFile)
	if err != nil {
		return nil, err
	}
	var content fileContent
	if err := json.Unmarshal(text, &content); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	var urls []string
	for _, target := range content.Book {
		urls = append(urls, target.URL)
	}
	return urls, nil
}
