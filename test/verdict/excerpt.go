package main

import (
	"fmt"
	"strings"
)

const (
	excerptContext = 15 // lines before the first error
	excerptLines   = 30
	excerptWidth   = 400
)

// excerpt holds the first errors of a test, and what it logged just before. In the full output the journals of its
// hosts follow them, and a CI system may keep only the end. Without an error it holds the last lines.
type excerpt struct {
	lines    []string
	hasError bool
}

func (e *excerpt) add(output result) {
	line := fmt.Sprintf("%.*s\n", excerptWidth, strings.TrimSuffix(output.Output, "\n"))
	isError := strings.HasPrefix(output.OutputType, "error") // or "error-continue"
	switch {
	case isError && len(e.lines) < excerptLines:
		e.hasError = true
		e.lines = append(e.lines, line)
	case !e.hasError:
		e.lines = append(e.lines, line)
		e.lines = e.lines[max(0, len(e.lines)-excerptContext):]
	}
}
