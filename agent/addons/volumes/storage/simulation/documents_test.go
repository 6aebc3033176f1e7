package simulation

import (
	"encoding/json"
	"fmt"
	"strings"
)

// document is an object of the simulated API, as JSON. "" = there is none.
type document string

func encode(object any) document {
	text, err := json.Marshal(object)
	if err != nil {
		panic(err)
	}
	return document(text)
}

func object(format string, args ...any) document {
	text := fmt.Appendf(nil, format, args...)
	if !json.Valid(text) {
		panic("invalid JSON: " + string(text))
	}
	return document(text)
}

func listOf(items ...document) document {
	var texts []string
	for _, item := range items {
		texts = append(texts, string(item))
	}
	return document(`{"items": [` + strings.Join(texts, ",") + "]}")
}

func (d document) decode(into any) error {
	if d == "" || into == nil {
		return nil
	}
	return json.Unmarshal([]byte(d), into)
}

// convert passes a value through JSON, as the network does.
func convert(from, into any) error { return encode(from).decode(into) }

// peek decodes a document for the world's own use, which looks at the same few at every request and every second.
// The caller must not change the result.
func peek[T any](w *world, d document) (value T) {
	known, _ := w.decoded.Load(d)
	value, ok := known.(T)
	if !ok {
		d.decode(&value)
		w.decoded.Store(d, value)
	}
	return value
}
