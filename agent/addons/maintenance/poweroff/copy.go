package poweroff

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// Nobody can repeat the command, so a copy that meets a busy master or other work is tried again.
const (
	copyAttempts = 3
	copyPause    = 5 * time.Second
)

// Data lists and copies the applications and protected namespaces.
type Data interface {
	// Copied lists those that get copies. After an error the list is incomplete.
	Copied(ctx context.Context) ([]api.App, error)
	// Copy returns when the second host has the present data.
	Copy(ctx context.Context, name string) error
}

// listData notes which data each member has, or why that is not known.
func (s *situation) listData(ctx context.Context, data Data) {
	if !slices.ContainsFunc(s.members, func(m member) bool { return m.role == api.RoleMaster && !m.lost }) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	var listed []api.App
	s.listErr = wait.Retry(ctx, 0, func() error {
		apps, err := data.Copied(ctx)
		if err == nil || len(apps) > len(listed) {
			listed = apps
		}
		return err
	})
	for _, app := range listed {
		if i := slices.IndexFunc(s.members, func(m member) bool { return m.node == app.Board }); i >= 0 {
			s.members[i].data = append(s.members[i].data, app.Name)
		}
	}
}

// copyData runs the Copy steps, for the case that a host does not start again.
func copyData(ctx context.Context, data Data, members []member, steps []api.JobStep) {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, m := range members {
		i := slices.IndexFunc(steps, func(s api.JobStep) bool { return s.Node == m.node && s.Name == Copy })
		if i < 0 {
			continue
		}
		wg.Go(func() {
			steps[i].StepProgress = result("copied "+api.SomeAppTitles(m.data), copyEach(ctx, data, m.data))
		})
	}
}

// copyEach copies one workload after the other, and only then repeats those that have failed.
func copyEach(ctx context.Context, data Data, names []string) error {
	for attempt := 1; ; attempt++ {
		var failed []string
		var failures []error
		for _, name := range names {
			err := data.Copy(ctx, name)
			if err == nil {
				continue
			}
			if ctx.Err() != nil {
				err = fmt.Errorf("the %v for all copies are over", copyTimeout)
			}
			failed = append(failed, name)
			failures = append(failures, fmt.Errorf("%s keeps its older copy: %w", api.AppSubject(name), err))
		}
		if len(failed) == 0 || attempt == copyAttempts || !wait.For(ctx, copyPause) {
			return errors.Join(failures...)
		}
		names = failed
	}
}
