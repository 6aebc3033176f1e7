package agent

import "context"

const (
	DiskRetry     = diskRetry
	OldMountTries = oldMountTries
)

func (in *Internals) AwaitDisk(ctx context.Context) error { return in.agent.awaitDisk(ctx) }
