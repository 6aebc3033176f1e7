package etcd

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"relevo.dev/relevo/agent/replica/revlog"
)

// replay applies requests from etcd's log to the objects of its database, as etcd does when it starts. It
// knows every request that changes objects.
type replay struct {
	now     map[string]revlog.Row // the objects
	leases  map[int64]int64       // the time of each lease, in seconds
	alarms  alarms
	head    int64
	compact int64
	rows    []revlog.Row // what the requests have changed
	changed int          // rows of the present request
}

// Fields of a request in the log.
const (
	requestPut         protowire.Number = 4
	requestDelete      protowire.Number = 5
	requestTxn         protowire.Number = 6
	requestCompaction  protowire.Number = 7
	requestLeaseGrant  protowire.Number = 8
	requestLeaseRevoke protowire.Number = 9
	requestAlarm       protowire.Number = 10
)

func (p *replay) apply(request []byte) error {
	// Up to 3.5 the log also has requests of the old API, which has data of its own.
	old := false
	err := fields(request, func(num protowire.Number, _ uint64, _ []byte) { old = old || num == 2 })
	if old || err != nil {
		return err
	}
	p.changed = 0
	if ferr := fields(request, func(num protowire.Number, _ uint64, b []byte) {
		if err != nil || p.alarms.refuse(num, b) {
			return
		}
		switch num {
		case requestAlarm:
			err = p.alarms.apply(b)
		case requestPut:
			if !p.lacksLease(b) {
				err = p.put(b)
			}
		case requestDelete:
			err = p.deleteRange(b)
		case requestTxn:
			err = p.txn(b)
		case requestCompaction:
			err = fields(b, func(num protowire.Number, n uint64, _ []byte) {
				if num == 1 && int64(n) <= p.head { // etcd refuses a revision of the future
					p.compact = max(p.compact, int64(n))
				}
			})
		case requestLeaseGrant:
			var ttl, id int64
			err = fields(b, func(num protowire.Number, n uint64, _ []byte) {
				switch num {
				case 1:
					ttl = int64(n)
				case 2:
					id = int64(n)
				}
			})
			p.leases[id] = ttl
		case requestLeaseRevoke:
			err = fields(b, func(num protowire.Number, n uint64, _ []byte) {
				if num == 1 {
					p.deleteIf(func(r *revlog.Row) bool { return r.Lease.Int64 == int64(n) })
					delete(p.leases, int64(n))
				}
			})
		}
	}); ferr != nil {
		return ferr
	}
	if p.changed > 0 {
		p.head++
	}
	return err
}

func (p *replay) add(r revlog.Row) {
	p.rows = append(p.rows, r)
	p.changed++
}

// lacksLease reports whether a put names a lease that has ended. etcd has such a request in its log, and refuses it.
func (p *replay) lacksLease(put []byte) (lacks bool) {
	_ = fields(put, func(num protowire.Number, n uint64, _ []byte) { // put tells if it is malformed
		if _, ok := p.leases[int64(n)]; num == 3 && n != 0 && !ok {
			lacks = true
		}
	})
	return lacks
}

func (p *replay) put(b []byte) error {
	r := revlog.Row{ID: p.head + 1}
	var ignoreValue, ignoreLease bool
	err := fields(b, func(num protowire.Number, n uint64, b []byte) {
		switch num {
		case 1:
			r.Name = string(b)
		case 2:
			if len(b) > 0 {
				r.Value = b
			}
		case 3:
			r.Lease = number(int64(n))
		case 5:
			ignoreValue = n != 0
		case 6:
			ignoreLease = n != 0
		}
	})
	was, ok := p.now[r.Name]
	r.CreateRevision, r.PrevRevision = number(r.ID), number(1)
	if ok {
		r.CreateRevision, r.PrevRevision = was.CreateRevision, number(was.PrevRevision.Int64+1)
	}
	if ignoreValue {
		r.Value = was.Value
	}
	if ignoreLease {
		r.Lease = was.Lease
	}
	p.now[r.Name] = r
	p.add(r)
	return err
}

func (p *replay) deleteRange(b []byte) error {
	var key, end []byte
	err := fields(b, func(num protowire.Number, _ uint64, b []byte) {
		switch num {
		case 1:
			key = b
		case 2:
			end = b
		}
	})
	p.deleteIf(func(r *revlog.Row) bool { return inRange(r.Name, key, end) })
	return err
}

func inRange(name string, key, end []byte) bool {
	switch {
	case len(end) == 0:
		return name == string(key)
	case bytes.Equal(end, all):
		return name >= string(key)
	}
	return name >= string(key) && name < string(end)
}

func (p *replay) deleteIf(match func(r *revlog.Row) bool) {
	var gone []string
	for name, r := range p.now {
		if match(&r) {
			gone = append(gone, name)
		}
	}
	slices.Sort(gone)
	for _, name := range gone {
		delete(p.now, name)
		p.add(deletion(p.head+1, name))
	}
}

// txn applies one of the two lists of a transaction.
func (p *replay) txn(b []byte) error {
	ok := true
	var then, otherwise [][]byte
	var bad error
	err := fields(b, func(num protowire.Number, _ uint64, b []byte) {
		switch num {
		case 1:
			holds, err := p.compare(b)
			ok, bad = ok && holds, cmp.Or(bad, err)
		case 2:
			then = append(then, b)
		case 3:
			otherwise = append(otherwise, b)
		}
	})
	if err = cmp.Or(err, bad); err != nil {
		return err
	}
	if !ok {
		then = otherwise
	}
	refused := false
	for _, op := range then { // the next loop tells if one is malformed
		_ = fields(op, func(num protowire.Number, _ uint64, b []byte) { refused = refused || num == 2 && p.lacksLease(b) })
	}
	if refused {
		return nil
	}
	for _, op := range then {
		err := fields(op, func(num protowire.Number, _ uint64, b []byte) {
			switch num {
			case 2:
				bad = cmp.Or(bad, p.put(b))
			case 3:
				bad = cmp.Or(bad, p.deleteRange(b))
			case 4:
				bad = cmp.Or(bad, p.txn(b))
			}
		})
		if err = cmp.Or(err, bad); err != nil {
			return err
		}
	}
	return nil
}

// compare reports whether a condition of a transaction holds for every key that it names.
func (p *replay) compare(b []byte) (bool, error) {
	var result, target, n uint64
	var key, end, value []byte
	err := fields(b, func(num protowire.Number, v uint64, b []byte) {
		switch num {
		case 1:
			result = v
		case 2:
			target = v
		case 3:
			key = b
		case 4, 5, 6, 8: // the number that belongs to the target
			n = v
		case 7:
			value = b
		case 64:
			end = b
		}
	})
	if err != nil {
		return false, err
	}
	rows := []revlog.Row{p.now[string(key)]} // a key that is not there counts as one of zeros
	if len(end) > 0 {
		rows = slices.Collect(maps.Values(p.now))
		if rows = slices.DeleteFunc(rows, func(r revlog.Row) bool { return !inRange(r.Name, key, end) }); len(rows) == 0 {
			rows = []revlog.Row{{}}
		}
	}
	for _, r := range rows {
		var c int
		switch target {
		case 0:
			c = cmp.Compare(r.PrevRevision.Int64, int64(n))
		case 1:
			c = cmp.Compare(r.CreateRevision.Int64, int64(n))
		case 2:
			c = cmp.Compare(r.ID, int64(n))
		case 3:
			if r.ID == 0 {
				return false, nil
			}
			c = bytes.Compare(r.Value, value)
		case 4:
			c = cmp.Compare(r.Lease.Int64, int64(n))
		}
		if holds := []bool{c == 0, c > 0, c < 0, c != 0}; result >= 4 || !holds[result] {
			return false, nil
		}
	}
	return true, nil
}
