package etcd

import (
	"cmp"
	"context"
	"fmt"
	"strings"
)

// Members asks etcd for the names of its members, because its command line does not show members that joined later. A
// member that has not started yet is listed by its peer URLs.
func Members(ctx context.Context, e Endpoint) ([]string, error) {
	c, err := newClient(e)
	if err != nil {
		return nil, err
	}
	defer c.close()
	var reply struct {
		Members []struct {
			Name     string   `json:"name"` // "" = it has not started yet
			PeerURLs []string `json:"peerURLs"`
		} `json:"members"`
	}
	if err := c.call(ctx, "/v3/cluster/member/list", struct{}{}, &reply); err != nil {
		return nil, fmt.Errorf("ask %s for its members: %w", e.URL, err)
	}
	var names []string
	for _, member := range reply.Members {
		names = append(names, cmp.Or(member.Name, strings.Join(member.PeerURLs, " ")))
	}
	return names, nil
}
