package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// Lease holds what relevo reads of a coordination.k8s.io Lease.
type Lease struct {
	Name    string
	Holder  string        // holderIdentity; client-go writes HOST_UUID; "" = nobody
	Renewed time.Time     // by the holder's wall clock
	Lasts   time.Duration // leaseDurationSeconds
	version string
}

// Host returns the host in the holder's identity, in lower case and without a domain.
func (l Lease) Host() string {
	host, _, _ := strings.Cut(l.Holder, "_")
	host, _, _ = strings.Cut(host, ".")
	return strings.ToLower(host)
}

// Expired reports whether the holder has not renewed for as long as the lease lasts.
func (l Lease) Expired(now time.Time) bool { return now.Sub(l.Renewed) > l.Lasts }

const leasesPath = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"

// maxLeases limits a list of leases; kube-system has a dozen.
const maxLeases = "200"

// Leases returns the leases of kube-system that have a holder. It leaves out those by which
// API servers show that they are alive: no controller waits for them.
func (c *Client) Leases(ctx context.Context) ([]Lease, error) {
	var list struct {
		Items []struct {
			Metadata ObjectMeta `json:"metadata"`
			Spec     struct {
				Holder  string    `json:"holderIdentity"`
				Renewed time.Time `json:"renewTime"`
				Seconds int       `json:"leaseDurationSeconds"`
			} `json:"spec"`
		} `json:"items"`
	}
	if err := c.Read(ctx, leasesPath+"?limit="+maxLeases, &list); err != nil {
		return nil, fmt.Errorf("list the leases of kube-system: %w", err)
	}
	var out []Lease
	for _, i := range list.Items {
		if i.Spec.Holder == "" || i.Metadata.Labels["apiserver.kubernetes.io/identity"] != "" {
			continue
		}
		out = append(out, Lease{i.Metadata.Name, i.Spec.Holder, i.Spec.Renewed, time.Duration(i.Spec.Seconds) * time.Second, i.Metadata.ResourceVersion})
	}
	return out, nil
}

// ClearLease removes the holder of a lease. If the holder renewed it since it was read, the
// API refuses that with a conflict, and ClearLease returns it as an error.
func (c *Client) ClearLease(ctx context.Context, l Lease) error {
	patch := fmt.Sprintf(`{"metadata":{"resourceVersion":%q},"spec":{"holderIdentity":null,"leaseDurationSeconds":1}}`, l.version)
	err := c.Write(ctx, http.MethodPatch, leasesPath+"/"+l.Name, json.RawMessage(patch))
	if err != nil {
		return fmt.Errorf("clear the lease %s of %s: %w", l.Name, l.Holder, err)
	}
	return nil
}
