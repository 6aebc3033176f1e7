package cli

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// TestNewNames checks that an answer has the new names beside the old ones, and that the manual
// lists them.
func TestNewNames(t *testing.T) {
	manual, err := os.ReadFile("../../../docs/reference/scripts.md")
	if err != nil {
		t.Fatal(err)
	}
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	text := ""
	for _, v := range []any{
		api.Status{Quorum: api.Quorum{Leader: "n<3"}}, api.History{Changes: []api.Change{{Reason: "first"}}}, api.Explanation{Change: &api.Change{Reason: "first"}},
		boards(), api.AccessList{Access: []api.Access{{Created: at, Expires: at}}},
	} {
		out, err := encode(FormatJSON, v)
		if err != nil || !json.Valid([]byte(out)) {
			t.Fatalf("%v: %s", err, out)
		}
		text += out
	}
	for _, n := range keyAliases {
		value := func(key string) string {
			_, after, _ := strings.Cut(text[strings.Index(text, `"`+n.parent+`":`):], `"`+key+`": `)
			line, _, _ := strings.Cut(after, "\n")
			return strings.TrimSuffix(line, ",")
		}
		if value(n.key) == "" || value(n.key) != value(n.alias) {
			t.Errorf("%s: %s is %s, %s is %s", n.parent, n.key, value(n.key), n.alias, value(n.alias))
		}
		if row := "`" + n.key + "` | `" + n.alias + "`"; !strings.Contains(string(manual), row) {
			t.Errorf("docs/reference/scripts.md does not have %s", row)
		}
	}
}
