package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
)

// newNames has the keys of answers that other answers call by another name. encode writes both.
// docs/operate.md lists them, and says until when the old ones stay.
var newNames = []struct{ in, old, now string }{
	{"quorum", "leader", "arbiter"},
	{"changes", "reason", "why"},
	{"change", "reason", "why"},
	{"conditions", "message", "what"},
	{"conditions", "advice", "do"},
	{"access", "created", "at"},
	{"access", "expires", "until"},
}

func newName(in, old string) string {
	for _, n := range newNames {
		if n.in == in && n.old == old {
			return n.now
		}
	}
	return ""
}

// withNewNames returns an answer with the new names beside the old ones.
func withNewNames(answer []byte) ([]byte, error) {
	in := json.NewDecoder(bytes.NewReader(answer))
	in.UseNumber()
	var out, indented bytes.Buffer
	err := copyNamed(&out, in, "")
	if err == nil {
		err = json.Indent(&indented, out.Bytes(), "", "  ")
	}
	return indented.Bytes(), err
}

// copyNamed copies the next value. key is the one under which it lies, or the list that it is in.
func copyNamed(out *bytes.Buffer, in *json.Decoder, key string) error {
	t, err := in.Token()
	if err != nil {
		return err
	}
	open, nested := t.(json.Delim)
	if !nested {
		b, err := json.Marshal(t)
		out.Write(b)
		return err
	}
	out.WriteString(open.String())
	for first := true; in.More(); first = false {
		if !first {
			out.WriteByte(',')
		}
		if open == '[' {
			if err := copyNamed(out, in, key); err != nil {
				return err
			}
			continue
		}
		t, err := in.Token()
		if err != nil {
			return err
		}
		name := t.(string) // JSON has no other keys
		b, err := json.Marshal(name)
		if err != nil {
			return err
		}
		out.Write(b)
		out.WriteByte(':')
		begin := out.Len()
		if err := copyNamed(out, in, name); err != nil {
			return err
		}
		if now := newName(key, name); now != "" {
			fmt.Fprintf(out, ",%q:%s", now, bytes.Clone(out.Bytes()[begin:]))
		}
	}
	end, err := in.Token()
	if err == nil {
		out.WriteString(end.(json.Delim).String())
	}
	return err
}
