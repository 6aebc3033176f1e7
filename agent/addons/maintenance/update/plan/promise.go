package plan

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"relevo.dev/relevo/agent/api"
)

// A plan promises that some services stay up. A hash over all forecasts would also withdraw it when one times out or
// improves, so its digest lists those services after the hash, each behind a dot.

func serviceMark(name string) string { return fmt.Sprintf("%08x", uint32(xxhash.Sum64String(name))) }

// WithPromises returns a plan whose digest lists the services that it moves.
func WithPromises(job api.Job) api.Job {
	for _, b := range job.Boards {
		for _, service := range b.Services {
			if service.To != "" {
				job.Digest += "." + serviceMark(service.Name)
			}
		}
	}
	return job
}

// Promises stands for the services that a confirmed plan moves.
type Promises []string

// CutPromises undoes [WithPromises] for a digest.
func CutPromises(digest string) (hash string, promises Promises) {
	parts := strings.Split(digest, ".")
	return parts[0], parts[1:]
}

// Check fails if one of the services would now be down.
func (p Promises) Check(forecasts []api.Departure) error {
	for _, service := range forecasts {
		if service.Why != "" && slices.Contains(p, serviceMark(service.Name)) {
			return fmt.Errorf("nothing was begun, since %s can no longer move (%s): ask for the plan again", api.AppPath(service.Name), service.Why)
		}
	}
	return nil
}
