package lost

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"unicode/utf8"
)

// Encoding tells how a value is encoded.
type Encoding string

// The API server writes built-in kinds as protobuf and custom resources as JSON. Other is everything
// else, such as values that are encrypted at rest.
const (
	JSON     Encoding = "json"
	Protobuf Encoding = "protobuf"
	Other    Encoding = "other"
)

// envelope holds what the beginning of a value tells about the object.
type envelope struct {
	Encoding   Encoding
	APIVersion string // "" if the beginning does not tell
	Kind       string
}

// protobufMagic begins each value that Kubernetes stores as protobuf. A runtime.Unknown message follows.
var protobufMagic = []byte("k8s\x00")

// maxTypeNameBytes limits apiVersion and kind: a group has at most 253 bytes, a version or kind 63.
const maxTypeNameBytes = 320

// readEnvelope reads the type of an object from its value. The end of the value may be missing,
// because the API server puts apiVersion and kind first. From a malformed value it reads what
// it can.
func readEnvelope(value []byte) envelope {
	switch {
	case bytes.HasPrefix(value, protobufMagic):
		return readProtobuf(value[len(protobufMagic):])
	case bytes.HasPrefix(bytes.TrimLeft(value, " \t\r\n"), []byte("{")):
		return readJSON(value)
	}
	return envelope{Encoding: Other}
}

// readProtobuf reads apiVersion and kind from the beginning of a runtime.Unknown message. They are fields 1 and 2 of
// its TypeMeta, which is its field 1. A generated decoder would not accept a truncated message.
func readProtobuf(message []byte) envelope {
	result := envelope{Encoding: Protobuf}
	field, typeMeta, _ := nextField(message)
	if field != 1 {
		return result
	}
	for len(typeMeta) > 0 {
		field, text, rest := nextField(typeMeta)
		switch field {
		case 1:
			result.APIVersion = typeName(text)
		case 2:
			result.Kind = typeName(text)
		case 0: // malformed or truncated
			return result
		}
		typeMeta = rest
	}
	return result
}

// nextField splits off the first field of a protobuf message. field is its number, or 0 if it is not a complete
// length-delimited field (wire type 2).
func nextField(b []byte) (field uint64, data, rest []byte) {
	tag, n := binary.Uvarint(b)
	if n <= 0 || tag&7 != 2 {
		return 0, nil, nil
	}
	b = b[n:]
	size, n := binary.Uvarint(b)
	if n <= 0 || size > uint64(len(b)-n) {
		return 0, nil, nil
	}
	b = b[n:]
	return tag >> 3, b[:size], b[size:]
}

// typeName converts an apiVersion or a kind to a string. It returns "" if the bytes are too long or not UTF-8.
func typeName(b []byte) string {
	if len(b) > maxTypeNameBytes || !utf8.Valid(b) {
		return ""
	}
	return string(b)
}

// readJSON reads apiVersion and kind of the outermost object.
func readJSON(b []byte) envelope {
	result := envelope{Encoding: JSON}
	decoder := json.NewDecoder(bytes.NewReader(b))
	if _, err := decoder.Token(); err != nil {
		return result
	}
	for decoder.More() && (result.APIVersion == "" || result.Kind == "") {
		key, err := decoder.Token()
		if err != nil {
			return result
		}
		if key != "apiVersion" && key != "kind" {
			if !skipJSONValue(decoder) {
				return result
			}
			continue
		}
		v, err := decoder.Token()
		text, ok := v.(string)
		switch {
		case err != nil || !ok:
			return result
		case key == "kind":
			result.Kind = typeName([]byte(text))
		default:
			result.APIVersion = typeName([]byte(text))
		}
	}
	return result
}

// skipJSONValue consumes the next value, including all that is nested in it. It returns false if the JSON is
// malformed or ends first.
func skipJSONValue(decoder *json.Decoder) bool {
	for depth := 0; ; {
		t, err := decoder.Token()
		if err != nil {
			return false
		}
		switch t {
		case json.Delim('{'), json.Delim('['):
			depth++
		case json.Delim('}'), json.Delim(']'):
			depth--
		}
		if depth == 0 {
			return true
		}
	}
}
