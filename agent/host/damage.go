package host

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/files"
)

// FindDamage reads the control plane's own datastore and describes its damage, or returns "" if it is intact. An error
// means that the check itself failed. The verdict is also passed to the source that serves the standbys.
//
// With beforeStart the check is more thorough, and includes the identity. Damage to those files does not affect a
// running control plane, which has them in memory.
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
