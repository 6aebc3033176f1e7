package config

import (
	"errors"
	"fmt"
)

// LoadForPeople reads a configuration. It puts a heading above the mistakes, which have a line each.
func LoadForPeople(path string) (*Config, error) {
	c, err := Load(path)
	var at *Error
	if errors.As(err, &at) {
		return nil, fmt.Errorf("the configuration is not valid:\n%w", err)
	}
	return c, err
}
