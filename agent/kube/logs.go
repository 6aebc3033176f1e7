package kube

import (
	"context"
	"fmt"
	"io"
	"net/url"
)

// maxLog limits the bytes that are read of a container's log.
const maxLog = 1 << 20

// Log returns the last lines of a container's log. For one that waits after a crash, the kubelet sends those of its
// last run. If the lines exceed a megabyte, there are fewer.
func (c *Client) Log(ctx context.Context, p Pod, container string, lines int) (string, error) {
	path := fmt.Sprintf("/api/v1/namespaces/%s/pods/%s/log?container=%s&tailLines=%d", p.Metadata.Namespace, p.Metadata.Name, url.QueryEscape(container), lines)
	body, err := c.stream(ctx, Request{Path: path})
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(io.LimitReader(body, maxLog))
	body.Close()
	if err != nil {
		return "", fmt.Errorf("read the log of %s: %w", p.Metadata.Name, err)
	}
	if len(text) == maxLog && lines > 1 { // the limit has cut the newest lines off
		return c.Log(ctx, p, container, max(1, lines/16))
	}
	return string(text), nil
}
