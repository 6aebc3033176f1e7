package command

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/plaintext"
)

// readAnswers returns the answers of --set and --set-file, by key.
func readAnswers(set, files []string) (map[string]string, error) {
	answers := map[string]string{}
	for i, pair := range slices.Concat(set, files) {
		key, answer, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, errors.New("an answer has no key: write it as --set KEY=answer, with a key that `relevo app NAME` lists")
		}
		if i >= len(set) {
			text, err := durable.ReadBounded(answer, 4<<10)
			if err != nil {
				return nil, fmt.Errorf("read the answer to %s: %w", key, err)
			}
			answer = strings.TrimRight(string(plaintext.Decode(text)), "\r\n")
			if plaintext.IsGarbled(answer) {
				return nil, fmt.Errorf("the answer to %s is in another encoding: use a file in UTF-8", key)
			}
		}
		answers[key] = answer
	}
	return answers, nil
}
