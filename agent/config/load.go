package config

import (
	"errors"
	"fmt"
)

// LoadForPeople reads a configuration. It puts a heading above the mistakes, which have a line each.
func LoadForPeople(path string) (*Config, error) {
	c, err := Load(path)
	return c, WithHeading(err)
}

// WithHeading puts a heading above mistakes, and returns any other error as it is.
func WithHeading(err error) error {
	if _, isMistake := errors.AsType[*Error](err); isMistake {
		return fmt.Errorf("the configuration is not valid:\n%w", err)
	}
	return err
}
