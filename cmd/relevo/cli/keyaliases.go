package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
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

// aliasOf returns the second name of key in an object under the key parent, or "" if it has none.
func aliasOf(parent, key string) string {
	for _, entry := range keyAliases {
		if entry.parent == parent && entry.key == key {
			return entry.alias
		}
	}
	return ""
}

// addKeyAliases returns the JSON answer indented, with each key in keyAliases repeated under its alias.
func addKeyAliases(answer []byte) ([]byte, error) {
	in := json.NewDecoder(bytes.NewReader(answer))
	in.UseNumber()
	var out, indented bytes.Buffer
	err := copyValue(&out, in, "")
	if err == nil {
		err = json.Indent(&indented, out.Bytes(), "", "  ")
	}
	return indented.Bytes(), err
}

// copyValue copies the next JSON value from in to out, and adds the aliases of keys. parent is the key under which
// the value, or the array that contains it, is stored.
func copyValue(out *bytes.Buffer, in *json.Decoder, parent string) error {
	token, err := in.Token()
	if err != nil {
		return err
	}
	opening, nested := token.(json.Delim)
	if !nested {
		scalar, err := json.Marshal(token)
		out.Write(scalar)
		return err
	}
	copyElement := copyField
	if opening == '[' {
		copyElement = copyValue
	}
	out.WriteString(opening.String())
	for first := true; in.More(); first = false {
		if !first {
			out.WriteByte(',')
		}
		if err := copyElement(out, in, parent); err != nil {
			return err
		}
	}
	closing, err := in.Token()
	if err == nil {
		out.WriteString(closing.(json.Delim).String())
	}
	return err
}

// copyField copies the next key and value of the JSON object under the key parent. If the key has an alias, it
// writes the value again under that name.
func copyField(out *bytes.Buffer, in *json.Decoder, parent string) error {
	token, err := in.Token()
	if err != nil {
		return err
	}
	key := token.(string) // JSON keys are always strings.
	quoted, err := json.Marshal(key)
	if err != nil {
		return err
	}
	out.Write(quoted)
	out.WriteByte(':')
	valueStart := out.Len()
	if err := copyValue(out, in, key); err != nil {
		return err
	}
	if alias := aliasOf(parent, key); alias != "" {
		fmt.Fprintf(out, ",%q:%s", alias, bytes.Clone(out.Bytes()[valueStart:]))
	}
	return nil
}
