package cli

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"strconv"
)

// keyAliases lists the JSON keys that other answers call by another name. encode writes the value under both names.
// docs/reference/scripts.md lists them. Both names are stable, and the old ones travel between agents.
var keyAliases = []struct{ parent, key, alias string }{
	{"quorum", "leader", "arbiter"},
	{"changes", "reason", "why"},
	{"change", "reason", "why"},
	{"conditions", "message", "what"},
	{"conditions", "advice", "do"},
	{"access", "created", "at"},
	{"access", "expires", "until"},
}

// aliasOf returns the second name of the key at a place in an answer, or "" if it has none.
func aliasOf(at jsontext.Pointer) string {
	object := at.Parent()
	if _, err := strconv.Atoi(object.LastToken()); err == nil { // It is an element of an array.
		object = object.Parent()
	}
	for _, entry := range keyAliases {
		if entry.parent == object.LastToken() && entry.key == at.LastToken() {
			return entry.alias
		}
	}
	return ""
}

// addKeyAliases returns the JSON answer indented, with each key in keyAliases repeated under its alias.
func addKeyAliases(answer []byte) ([]byte, error) {
	in := jsontext.NewDecoder(bytes.NewReader(answer), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	var out []byte
	var copied int64
	for {
		if _, err := in.ReadToken(); err != nil {
			break // This is the end, or Indent reports the error.
		}
		container, tokens := in.StackIndex(in.StackDepth())
		if isKey := container == '{' && tokens%2 == 1; !isKey {
			continue
		}
		if alias := aliasOf(in.StackPointer()); alias != "" {
			value, _ := in.ReadValue()
			out = append(out, answer[copied:in.InputOffset()]...)
			out = fmt.Appendf(out, ",%q:%s", alias, []byte(value))
			copied = in.InputOffset()
		}
	}
	var indented bytes.Buffer
	err := json.Indent(&indented, append(out, answer[copied:]...), "", "  ")
	return indented.Bytes(), err
}
