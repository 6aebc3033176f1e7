package etcd

import (
	"errors"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"
)

// During an alarm etcd writes requests to its log, and refuses them when it applies them. A replay has to refuse the
// same ones, or it would store writes that their clients saw fail.

var alarmBucket = []byte("alarm")

// Kinds of alarms, and the actions of a request.
const (
	alarmNoSpace    = 1
	alarmCorrupt    = 2
	alarmActivate   = 1
	alarmDeactivate = 2
)

// alarms maps the active ones to their kinds. A key is that of alarmBucket: the member and the kind, in protobuf.
type alarms map[string]uint64

func readAlarms(tx *bolt.Tx) (alarms, error) {
	active := alarms{}
	bucket := tx.Bucket(alarmBucket)
	if bucket == nil {
		return active, nil
	}
	return active, bucket.ForEach(func(key, _ []byte) error {
		return fields(key, func(num protowire.Number, kind uint64, _ []byte) {
			if num == 2 {
				active[string(key)] = kind
			}
		})
	})
}

// write makes these the only alarms in the database.
func (a alarms) write(tx *bolt.Tx) error {
	stored, err := readAlarms(tx)
	if err != nil {
		return err
	}
	bucket, err := tx.CreateBucketIfNotExists(alarmBucket)
	if err != nil {
		return err
	}
	for key := range stored {
		err = errors.Join(err, bucket.Delete([]byte(key)))
	}
	for key := range a {
		err = errors.Join(err, bucket.Put([]byte(key), nil))
	}
	return err
}

// apply carries out an AlarmRequest.
func (a alarms) apply(request []byte) error {
	values := map[protowire.Number]uint64{}
	err := fields(request, func(num protowire.Number, n uint64, _ []byte) { values[num] = n })
	action := values[1]
	member := values[2]
	kind := values[3]
	var key []byte
	if member != 0 {
		key = protowire.AppendVarint(protowire.AppendTag(key, 1, protowire.VarintType), member)
	}
	key = protowire.AppendVarint(protowire.AppendTag(key, 2, protowire.VarintType), kind)
	switch {
	case action == alarmActivate && kind != 0:
		a[string(key)] = kind
	case action == alarmDeactivate:
		delete(a, string(key))
	}
	return err
}

// refuse reports whether etcd refuses a request because of an alarm.
func (a alarms) refuse(request protowire.Number, body []byte) bool {
	for _, kind := range a {
		if kind == alarmCorrupt && request != requestAlarm {
			return true
		}
		if kind == alarmNoSpace && needsSpace(request, body) {
			return true
		}
	}
	return false
}

// needsSpace counts a transaction with a put in either branch, whichever would be taken.
func needsSpace(request protowire.Number, body []byte) (needs bool) {
	if request != requestTxn {
		return request == requestPut || request == requestLeaseGrant
	}
	// replay.txn tells if the transaction is malformed.
	_ = fields(body, func(branch protowire.Number, _ uint64, op []byte) {
		if branch != 2 && branch != 3 {
			return
		}
		_ = fields(op, func(kind protowire.Number, _ uint64, nested []byte) {
			needs = needs || kind == 2 || (kind == 4 && needsSpace(requestTxn, nested))
		})
	})
	return needs
}
