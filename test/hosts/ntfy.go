package hosts

import (
	"context"
	"io"
)

const ntfyRelease = "2.21.0"

// Ntfy returns the path of the ntfy binary, from conda-forge.
func Ntfy(ctx context.Context, out io.Writer) (string, error) {
	dir, err := fromCondaForge(ctx, out, "ntfy-"+ntfyRelease, "ntfy="+ntfyRelease)
	return dir + "/ntfy", err
}
