package host

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/files"
)

// FindDamage reads the datastore of this host's control plane (not the replica) and describes its damage, or returns ""
// if it is intact. An error means that the check itself failed. It also tells d.source, which sends this datastore to
// the standbys, whether it is damaged.
//
// With beforeStart the check is more thorough, and includes the files of the identity. Damage to those does not affect
// a running control plane, which has them in memory.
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
