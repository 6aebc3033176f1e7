package bugreport

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// maxAnswer limits an answer of the agent, which takes many times its size while it is decoded.
const maxAnswer = 1 << 20

// get returns the agent's answer at /v1/route.
func (c *collector) get(ctx context.Context, route string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*api.AskTimeout)
	defer cancel()
	response, err := c.Agent.Send(ctx, http.MethodGet, route, nil)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(response.Body, maxAnswer))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the agent's answer: %w", err)
	case response.StatusCode != http.StatusOK:
		failure := api.Failure{Error: response.Status}
		_ = json.Unmarshal(answer, &failure) // Without a body, the status is the reason.
		return nil, fmt.Errorf("the agent refuses: %s", failure.Error)
	case len(answer) == maxAnswer:
		return answer, errors.New("the agent's answer is longer than 1 MiB")
	}
	return answer, nil
}

// query returns the source for a route that answers with JSON.
func (c *collector) query(route string) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		answer, err := c.get(ctx, route)
		if err != nil {
			return "", err
		}
		return c.redactJSON(answer)
	}
}

func (c *collector) doctor(ctx context.Context) (string, error) {
	findings, err := json.Marshal(c.Doctor(ctx, c.config, c.Agent))
	if err != nil {
		return "", err
	}
	text, err := c.redactJSON(findings)
	switch {
	case ctx.Err() != nil:
		err = errTimeLimit
	case c.configErr != nil:
		err = errors.New("without a valid configuration, the checks assumed the default settings")
	}
	return text, err
}

func (c *collector) redactJSON(encoded []byte) (string, error) {
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.UseNumber()
	var value any
	if err := decoder.Decode(&value); err != nil {
		return "", fmt.Errorf("decode the agent's answer: %w", err)
	}
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	err := encoder.Encode(c.redactValue(value))
	return text.String(), err
}

// redactValue redacts every string in a decoded JSON value.
func (c *collector) redactValue(value any) any {
	switch value := value.(type) {
	case string:
		return c.redactor.text(value)
	case []any:
		for i, item := range value {
			value[i] = c.redactValue(item)
		}
	case map[string]any:
		code, _ := value["code"].(string)
		for key, field := range value {
			if isPrivateField(key, code) {
				value[key] = removed
			} else {
				value[key] = c.redactValue(field)
			}
		}
	}
	return value
}

// isPrivateField reports whether a field is left out as a whole. code is that of the problem which has the field.
func isPrivateField(key, code string) bool {
	switch key {
	case "serial": // of the board
		return true
	case "affected": // workloads, with the URLs of their Ingresses and the messages of their pods
		return true
	case "why": // In these problems it may be nothing but the message of a pod, an Event or a Node.
		subject, _, _ := strings.Cut(code, "-")
		return subject == "app" || subject == "volume" || subject == "workloads" || subject == "node"
	}
	return false
}

func (c *collector) stacks(ctx context.Context) (string, error) {
	answer, err := c.get(ctx, strings.TrimPrefix(api.PathStacks, "/v1/"))
	var text strings.Builder
	for line := range strings.Lines(string(answer)) {
		fmt.Fprintln(&text, stackLine(strings.TrimSuffix(line, "\n")))
	}
	return text.String(), err
}

var (
	stackCall  = lazyRegexp(`^([\w./%*()\[\]-]+)\([0-9a-fx{}, .?_]*\)$`)
	stackOther = lazyRegexp(`^(?:goroutine \d+ [^{]*|created by \S+ in goroutine \d+|\s*\S+\.(?:go|s):\d+)`)
)

// stackLine returns a line of a Go stack trace, or "" for any other line. It drops the arguments of a call, which
// are raw memory and may be part of a key.
func stackLine(line string) string {
	if call := stackCall().FindStringSubmatch(line); call != nil {
		return call[1] + "(...)"
	}
	return stackOther().FindString(line)
}
