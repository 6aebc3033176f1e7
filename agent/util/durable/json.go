package durable

import "encoding/json"

// ReadJSON decodes a file of at most limit bytes into v. After an error v may be partly filled.
func ReadJSON(path string, limit int64, v any) error {
	text, err := ReadBounded(path, limit)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

// WriteJSON replaces a file with the JSON of v, as [Replace] does. Only its owner may read it.
func WriteJSON(path string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return Replace(path, text, 0o600)
}
