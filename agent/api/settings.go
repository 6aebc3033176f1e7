package api

import (
	"context"
	"slices"
)

// PathSettings is the route at which an admin reads the configuration that the agent runs with.
const PathSettings = "/v1/config"

// Settings is a whole configuration.
type Settings struct {
	Settings []Setting `json:"settings"`
}

// InConfig tells in advice where a key is changed. It names no file, since a drop-in may override relevo.yaml.
const InConfig = "in the configuration (`sudo relevo config show` names the files)"

// Setting is one key of the configuration with the value that counts.
type Setting struct {
	Key   string `json:"key"` // such as candidate.vip.port
	Value any    `json:"value"`
	// File and Line tell where the value is written. A default has neither.
	File string `json:"file,omitempty"`
	Line int    `json:"line,omitempty"`
	// Detected marks a default that was read from this host, and so may change while the files do not.
	Detected bool `json:"detected,omitempty"`
}

// SettingOf returns the setting of a key, or the zero value if there is none.
func SettingOf(settings []Setting, key string) Setting {
	if i := slices.IndexFunc(settings, func(s Setting) bool { return s.Key == key }); i >= 0 {
		return settings[i]
	}
	return Setting{}
}

// Settings returns the configuration that the agent runs with.
func (c *Client) Settings(ctx context.Context) (Settings, error) {
	return get[Settings](ctx, c, "config")
}
