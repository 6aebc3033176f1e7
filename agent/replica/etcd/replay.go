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
	objects map[string]revlog.Row // the objects that exist, by key
	leases  map[int64]int64       // the TTL of each lease, in seconds
	alarms  alarms
	head    int64
	compact int64
	rows    []revlog.Row // what the requests have changed
	changed int          // number of rows that the current request has added
}

// Fields of etcd's InternalRaftRequest, the request in a log entry. The field that is set tells the type of request.
const (
	requestV2          protowire.Number = 2
	requestPut         protowire.Number = 4
	requestDelete      protowire.Number = 5
	requestTxn         protowire.Number = 6
	requestCompaction  protowire.Number = 7
	requestLeaseGrant  protowire.Number = 8
	requestLeaseRevoke protowire.Number = 9
	requestAlarm       protowire.Number = 10
)

// apply replays the request of one log entry. A request that changes any object takes one revision.
func (p *replay) apply(request []byte) error {
	// Up to etcd 3.5 the log also has requests of the v2 API, whose data is not in this database.
	isV2 := false
	err := forEachField(request, func(num protowire.Number, _ uint64, _ []byte) { isV2 = isV2 || num == requestV2 })
	if isV2 || err != nil {
		return err
	}
	p.changed = 0
	parseErr := forEachField(request, func(requestType protowire.Number, _ uint64, body []byte) {
		if err == nil && !p.alarms.refuses(requestType, body) {
			err = p.dispatch(requestType, body)
		}
	})
	if parseErr != nil {
		return parseErr
	}
	if p.changed > 0 {
		p.head++
	}
	return err
}

// dispatch replays a request by its type. It ignores the types that affect neither objects, leases nor alarms.
func (p *replay) dispatch(requestType protowire.Number, body []byte) error {
	switch requestType {
	case requestAlarm:
		return p.alarms.apply(body)
	case requestPut:
		if !p.namesUnknownLease(body) {
			return p.put(body)
		}
	case requestDelete:
		return p.deleteRange(body)
	case requestTxn:
		return p.txn(body)
	case requestCompaction:
		return forEachField(body, func(num protowire.Number, upTo uint64, _ []byte) {
			if num == compactionRevision && int64(upTo) <= p.head { // etcd refuses a revision of the future
				p.compact = max(p.compact, int64(upTo))
			}
		})
	case requestLeaseGrant:
		var ttl, id int64
		err := forEachField(body, func(num protowire.Number, n uint64, _ []byte) {
			switch num {
			case grantTTL:
				ttl = int64(n)
			case grantID:
				id = int64(n)
			}
		})
		p.leases[id] = ttl
		return err
	case requestLeaseRevoke:
		return forEachField(body, func(num protowire.Number, id uint64, _ []byte) {
			if num == revokeID {
				p.deleteIf(func(r *revlog.Row) bool { return r.Lease.Int64 == int64(id) })
				delete(p.leases, int64(id))
			}
		})
	}
	return nil
}

// add records a change that the current request makes.
func (p *replay) add(r revlog.Row) {
	p.rows = append(p.rows, r)
	p.changed++
}

// namesUnknownLease reports whether a PutRequest names a lease that has ended. etcd logs such a request, and then
// refuses it.
func (p *replay) namesUnknownLease(put []byte) (unknown bool) {
	_ = forEachField(put, func(num protowire.Number, id uint64, _ []byte) { // replay.put reports a malformed request
		if _, ok := p.leases[int64(id)]; num == putLease && id != 0 && !ok {
			unknown = true
		}
	})
	return unknown
}

// put replays a PutRequest.
func (p *replay) put(request []byte) error {
	row := revlog.Row{ID: p.head + 1}
	var ignoreValue, ignoreLease bool
	err := forEachField(request, func(num protowire.Number, n uint64, b []byte) {
		switch num {
		case putKey:
			row.Name = string(b)
		case putValue:
			if len(b) > 0 {
				row.Value = b
			}
		case putLease:
			row.Lease = nullIfZero(int64(n))
		case putIgnoreValue:
			ignoreValue = n != 0
		case putIgnoreLease:
			ignoreLease = n != 0
		}
	})
	previous, exists := p.objects[row.Name]
	row.CreateRevision = nullIfZero(row.ID)
	row.PrevRevision = nullIfZero(1) // this column holds etcd's version
	if exists {
		row.CreateRevision = previous.CreateRevision
		row.PrevRevision = nullIfZero(previous.PrevRevision.Int64 + 1)
	}
	if ignoreValue {
		row.Value = previous.Value
	}
	if ignoreLease {
		row.Lease = previous.Lease
	}
	p.objects[row.Name] = row
	p.add(row)
	return err
}

// deleteRange replays a DeleteRangeRequest.
func (p *replay) deleteRange(request []byte) error {
	var key, end []byte
	err := forEachField(request, func(num protowire.Number, _ uint64, b []byte) {
		switch num {
		case deleteKey:
			key = b
		case deleteRangeEnd:
			end = b
		}
	})
	p.deleteIf(func(r *revlog.Row) bool { return inRange(r.Name, key, end) })
	return err
}

// inRange reports whether name lies in a range of etcd. An empty end selects key alone, and allKeys everything from
// key on.
func inRange(name string, key, end []byte) bool {
	switch {
	case len(end) == 0:
		return name == string(key)
	case bytes.Equal(end, allKeys):
		return name >= string(key)
	}
	return name >= string(key) && name < string(end)
}

// deleteIf deletes the objects that match, in the order of their keys, as etcd does.
func (p *replay) deleteIf(match func(r *revlog.Row) bool) {
	var names []string
	for name, r := range p.objects {
		if match(&r) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		delete(p.objects, name)
		p.add(deletionRow(p.head+1, name))
	}
}

// txn replays a TxnRequest: its success operations if all its conditions hold, and otherwise its failure operations.
// Like etcd, it applies none of them if a put among them names an unknown lease.
func (p *replay) txn(request []byte) error {
	allHold := true
	var onSuccess, onFailure [][]byte
	var nestedErr error
	err := forEachField(request, func(num protowire.Number, _ uint64, b []byte) {
		switch num {
		case txnCompare:
			holds, err := p.conditionHolds(b)
			allHold = allHold && holds
			nestedErr = cmp.Or(nestedErr, err)
		case txnSuccess:
			onSuccess = append(onSuccess, b)
		case txnFailure:
			onFailure = append(onFailure, b)
		}
	})
	if err = cmp.Or(err, nestedErr); err != nil {
		return err
	}
	ops := onSuccess
	if !allHold {
		ops = onFailure
	}
	refused := false
	for _, op := range ops { // the next loop reports a malformed operation
		_ = forEachField(op, func(num protowire.Number, _ uint64, b []byte) {
			refused = refused || (num == opPut && p.namesUnknownLease(b))
		})
	}
	if refused {
		return nil
	}
	for _, op := range ops {
		err := forEachField(op, func(num protowire.Number, _ uint64, b []byte) {
			switch num {
			case opPut:
				nestedErr = cmp.Or(nestedErr, p.put(b))
			case opDeleteRange:
				nestedErr = cmp.Or(nestedErr, p.deleteRange(b))
			case opTxn:
				nestedErr = cmp.Or(nestedErr, p.txn(b))
			}
		})
		if err = cmp.Or(err, nestedErr); err != nil {
			return err
		}
	}
	return nil
}

// conditionHolds reports whether a condition of a transaction, an encoded Compare, holds for every key that it names.
func (p *replay) conditionHolds(condition []byte) (bool, error) {
	var operator, target, operand uint64
	var key, end, value []byte
	err := forEachField(condition, func(num protowire.Number, v uint64, b []byte) {
		switch num {
		case compareResult:
			operator = v
		case compareTarget:
			target = v
		case compareKey:
			key = b
		case compareVersion, compareCreateRevision, compareModRevision, compareLease: // only the one for the target is set
			operand = v
		case compareValue:
			value = b
		case compareRangeEnd:
			end = b
		}
	})
	if err != nil {
		return false, err
	}
	rows := []revlog.Row{p.objects[string(key)]} // a missing key compares as a row of zeros
	if len(end) > 0 {
		rows = slices.Collect(maps.Values(p.objects))
		if rows = slices.DeleteFunc(rows, func(r revlog.Row) bool { return !inRange(r.Name, key, end) }); len(rows) == 0 {
			rows = []revlog.Row{{}}
		}
	}
	for _, row := range rows {
		var order int
		switch target {
		case targetVersion:
			order = cmp.Compare(row.PrevRevision.Int64, int64(operand))
		case targetCreateRevision:
			order = cmp.Compare(row.CreateRevision.Int64, int64(operand))
		case targetModRevision:
			order = cmp.Compare(row.ID, int64(operand))
		case targetValue:
			if row.ID == 0 { // a missing key fails every comparison of values
				return false, nil
			}
			order = bytes.Compare(row.Value, value)
		case targetLease:
			order = cmp.Compare(row.Lease.Int64, int64(operand))
		}
		// The index is etcd's CompareResult: EQUAL, GREATER, LESS, NOT_EQUAL.
		holds := []bool{order == 0, order > 0, order < 0, order != 0}
		if operator >= uint64(len(holds)) || !holds[operator] {
			return false, nil
		}
	}
	return true, nil
}
