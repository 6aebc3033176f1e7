package etcd

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"relevo.dev/relevo/agent/replica/revlog"
)

// prefixBytes is how much of a value a Change holds. Kubernetes writes the type of the object at the beginning.
const prefixBytes = 512

// changeOf summarizes a row. For etcd, PrevRevision holds the object's version, and version 1 is its creation.
func changeOf(row *revlog.Row) revlog.Change {
	return revlog.Change{
		Revision:       row.ID,
		Name:           row.Name,
		Created:        row.PrevRevision.Int64 == 1,
		Deleted:        isDeleted(row),
		CreateRevision: row.CreateRevision.Int64,
		Size:           int64(len(row.Value)),
		Prefix:         row.Value[:min(len(row.Value), prefixBytes)],
	}
}

// Changes returns the next changes after a revision, oldest first. next is the revision to continue after,
// and done means that there are no more.
func (r *Reader) Changes(ctx context.Context, after int64) (list []revlog.Change, next int64, done bool, err error) {
	batch, err := r.Batch(ctx, after)
	if err != nil {
		return nil, after, false, err
	}
	next = after
	for i := range batch.Rows {
		next = batch.Rows[i].ID
		if batch.Rows[i].Name != leaseRowName {
			list = append(list, changeOf(&batch.Rows[i]))
		}
	}
	return list, next, !batch.More, nil
}

// Newest returns the newest change of a key at or below a revision. ok is false if the key did not exist then, or if
// a compaction has removed that change.
func (r *Reader) Newest(ctx context.Context, name string, atMost int64) (c revlog.Change, ok bool, err error) {
	row, ok, err := r.find(ctx, name, atMost)
	if err != nil {
		return c, false, fmt.Errorf("read etcd: %w", err)
	}
	return changeOf(&row), ok, nil
}

// Value returns the value of a key at a revision. The error is sql.ErrNoRows if the key did not exist then.
func (r *Reader) Value(ctx context.Context, name string, revision int64) ([]byte, error) {
	row, ok, err := r.find(ctx, name, revision)
	if err == nil && !ok {
		err = sql.ErrNoRows
	}
	if err != nil {
		return nil, fmt.Errorf("read etcd: revision %d of %q: %w", revision, name, err)
	}
	return row.Value, nil
}

// find returns the row of an object as it was at revision atMost. ok is false if the object did not exist then, or if
// a compaction has removed that row.
func (r *Reader) find(ctx context.Context, name string, atMost int64) (row revlog.Row, ok bool, err error) {
	if server, ok := r.db.(*live); ok {
		return server.find(ctx, name, atMost)
	}
	head, compact, err := r.db.position(ctx)
	if err != nil {
		return row, false, err
	}
	// Only the states from the compaction mark to the newest revision can be listed.
	at := max(min(atMost, head), compact)
	names, err := r.objectsByName(ctx, at)
	if err != nil {
		return row, false, err
	}
	if row, ok = names[name]; !ok || row.ID > atMost {
		return row, false, nil
	}
	single := []revlog.Row{row}
	err = r.db.fillValues(ctx, single, at)
	return single[0], true, err
}

// objectsByName returns the objects at a revision by name, and caches the result for two revisions. A file is indexed
// only by revision, so finding a name reads all of it, and callers ask for many objects at one or two revisions.
func (r *Reader) objectsByName(ctx context.Context, at int64) (map[string]revlog.Row, error) {
	r.mu.Lock()
	names := r.nameIndexes[at]
	r.mu.Unlock()
	if names != nil {
		return names, nil
	}
	list, err := r.db.objects(ctx, at)
	if err != nil {
		return nil, err
	}
	names = make(map[string]revlog.Row, len(list))
	for _, row := range list {
		names[row.Name] = row
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.nameIndexes == nil || len(r.nameIndexes) == 2 {
		r.nameIndexes = map[int64]map[string]revlog.Row{}
	}
	r.nameIndexes[at] = names
	return names, nil
}

// Position returns the newest revision, the compaction mark, and relevo's notes about the database.
func (r *Reader) Position(ctx context.Context) (p revlog.Position, err error) {
	if p.Head, p.Compact, err = r.db.position(ctx); err == nil {
		p.Notes, err = r.db.notes(ctx)
	}
	return p, err
}

// find implements Reader.find by asking etcd for the one key.
func (l *live) find(ctx context.Context, name string, atMost int64) (row revlog.Row, ok bool, err error) {
	head, _, err := l.position(ctx)
	if err != nil {
		return row, false, err
	}
	request := jsonObject{"key": []byte(name)}
	if atMost < head {
		request["revision"] = jsonInt(atMost).decimal()
	}
	var reply rangeReply
	if err := l.client.call(ctx, "/v3/kv/range", request, &reply); err != nil {
		if errors.Is(err, revlog.ErrCompacted) {
			return row, false, nil // etcd no longer has that revision
		}
		return row, false, err
	}
	if len(reply.Kvs) == 0 {
		return row, false, nil
	}
	return reply.Kvs[0].row(), true, nil
}
