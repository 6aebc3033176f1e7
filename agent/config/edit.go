package config

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/yamledit"
)

// Edit returns the text of a configuration with other values, and with its comments. Keys are paths, such as
// candidate.vip.interface; a nil value removes one.
func Edit(text []byte, name string, values map[string]any) ([]byte, error) {
	text = Editable(text)
	for _, key := range slices.Sorted(maps.Keys(values)) {
		path := strings.Split(key, ".")
		var err error
		if values[key] == nil {
			text, err = yamledit.Delete(text, path...)
		} else {
			text, err = yamledit.Set(text, values[key], path...)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return text, nil
}

// ParseEdited checks the text that a command is about to save at path, together with the drop-ins there. keys are
// those that the command has set or removed. It fails if a drop-in would keep one of them from having its effect.
func ParseEdited(text []byte, path string, keys ...string) (*Config, error) {
	files, err := WithDropIns(File{path, text}, path)
	if err != nil {
		return nil, err
	}
	all := newDecoder()
	effective, err := all.load(files)
	if err != nil || len(files.DropIns) == 0 {
		return effective, err
	}
	edited := newDecoder()
	edited.reserved = keys
	intended, err := edited.load(files)
	if err != nil {
		return nil, err
	}
	for _, key := range differences(intended.Settings(), effective.Settings()) {
		if n := all.nodes[key]; n != nil && slices.ContainsFunc(keys, func(k string) bool { return under(k, key) }) {
			return nil, Overridden(key, all.fileOf[n], n.Line)
		}
	}
	return effective, nil
}

// ErrOverridden is the cause of [Overridden].
var ErrOverridden = errors.New("relevo never edits a drop-in")

// Overridden returns the error of a command that has to change a key which a drop-in sets.
func Overridden(key, dropIn string, line int) error {
	return fmt.Errorf("%s:%d sets %s, and overrides relevo.yaml; %w: change or remove the key there, then run the command again", dropIn, line, key, ErrOverridden)
}

// Editable prepares the text of a configuration for package yamledit. [Parse] also accepts other encodings and
// no-break spaces, which are converted here. CRLF and the byte order mark of UTF-8 are kept.
func Editable(text []byte) []byte {
	const byteOrderMark = "\ufeff"
	plain := plaintext.Decode(text)
	if bytes.Contains(text, []byte("\r\n")) {
		plain = bytes.ReplaceAll(plain, []byte("\n"), []byte("\r\n"))
	}
	if bytes.HasPrefix(text, []byte(byteOrderMark)) {
		return append([]byte(byteOrderMark), plain...)
	}
	return plain
}

// SpellOut returns the text of a candidate's configuration with what live has taken from kubeadm's manifests: a new
// board has none yet.
func SpellOut(text []byte, name string, live *Config) ([]byte, error) {
	c, err := parse(bytes.NewReader(text), name, os.Hostname)
	if err != nil || c.Candidate == nil {
		return nil, errors.Join(fmt.Errorf("%s is not that of a candidate", name), err)
	}
	written, running := c.Candidate.ControlPlane, live.Candidate.ControlPlane
	values := map[string]any{}
	if written.pathByManifest && written.Datastore.Path != running.Datastore.Path {
		values[controlPath+".datastore.path"] = running.Datastore.Path
	}
	if written.portByManifest && written.API.URL != running.API.URL {
		values[controlPath+".api.url"] = running.API.URL
	}
	if len(values) == 0 {
		return text, nil
	}
	return Edit(text, name, values)
}
