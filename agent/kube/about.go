package kube

import (
	"context"
	"fmt"
	"net/netip"
)

// maxAdvertised limits how many addresses of API servers are kept.
const maxAdvertised = 64

// Version returns the version of the API server, such as v1.34.1+k3s1.
func (c *Client) Version(ctx context.Context) (string, error) {
	var v struct {
		GitVersion string `json:"gitVersion"`
	}
	if err := c.Read(ctx, "/version", &v); err != nil {
		return "", fmt.Errorf("ask the API for its version: %w", err)
	}
	return v.GitVersion[:min(len(v.GitVersion), 64)], nil
}

// Advertised returns the addresses at which everything in the cluster finds the API: those
// of the Service kubernetes.
func (c *Client) Advertised(ctx context.Context) ([]netip.Addr, error) {
	var s struct {
		Endpoints []struct {
			Addresses []string `json:"addresses"`
		} `json:"endpoints"`
	}
	if err := c.Read(ctx, DiscoveryV1+"/namespaces/default/endpointslices/kubernetes", &s); err != nil {
		return nil, fmt.Errorf("ask the API which address it advertises: %w", err)
	}
	var out []netip.Addr
	for _, e := range s.Endpoints {
		for _, a := range e.Addresses {
			if ip, err := netip.ParseAddr(a); err == nil && len(out) < maxAdvertised {
				out = append(out, ip)
			}
		}
	}
	return out, nil
}
