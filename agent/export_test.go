package agent

import "context"

const (
	DiskRetry       = diskRetry
	StaleMountTries = staleMountTries
)

func (in *Internals) AwaitDisk(ctx context.Context) error { return in.agent.awaitDisk(ctx) }
