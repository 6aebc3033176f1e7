package host

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/files"
)

// FindDamage reads the control plane's own datastore, and describes the damage in it; "" = there is none. An error
// means that this is not known. Before a start it checks more, and also the identity, which a control plane that runs
// has in memory.
func (d *Dataset) FindDamage(ctx context.Context, beforeStart bool) (string, error) {
	if beforeStart {
		if err := d.identity.FindDamage(); errors.Is(err, files.ErrDamaged) {
			return err.Error(), nil
		}
	}
	err := d.store().findDamage(ctx, beforeStart)
	if err == nil || replica.IsDamaged(err) {
		d.source.SetDamaged(err != nil)
	}
	if replica.IsDamaged(err) {
		return fmt.Sprintf("its datastore %s is damaged (%.200s)", d.File(), strings.Join(strings.Fields(err.Error()), " ")), nil
	}
	return "", err
}
