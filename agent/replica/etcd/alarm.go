package etcd

import (
	"errors"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"
)

// During an alarm etcd writes requests to its log, and refuses them when it applies them. A replay has to refuse the
// same ones, or it would store writes that their clients saw fail.

var alarmBucket = []byte("alarm")

// Values of etcd's AlarmType and AlarmRequest.AlarmAction.
const (
	alarmNoSpace    = 1
	alarmCorrupt    = 2
	alarmActivate   = 1
	alarmDeactivate = 2
)

// alarms maps each active alarm to its kind. The keys are those of alarmBucket: etcd's AlarmMember, which is the
// member's ID and the kind, encoded in protobuf.
type alarms map[string]uint64

// readAlarms returns the alarms, such as NOSPACE, that are active according to etcd's database.
func readAlarms(tx *bolt.Tx) (alarms, error) {
	active := alarms{}
	bucket := tx.Bucket(alarmBucket)
	if bucket == nil {
		return active, nil
	}
	return active, bucket.ForEach(func(key, _ []byte) error {
		return forEachField(key, func(num protowire.Number, kind uint64, _ []byte) {
			if num == alarmMemberKind {
				active[string(key)] = kind
			}
		})
	})
}

// write replaces the alarms in the database with a.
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

// apply activates or deactivates the alarm that an encoded AlarmRequest names.
func (a alarms) apply(request []byte) error {
	values := map[protowire.Number]uint64{}
	err := forEachField(request, func(num protowire.Number, n uint64, _ []byte) { values[num] = n })
	action := values[alarmRequestAction]
	member := values[alarmRequestMember]
	kind := values[alarmRequestKind]
	// Build the alarm's key as etcd stores it: an AlarmMember in protobuf, which omits a member ID of 0.
	var key []byte
	if member != 0 {
		key = protowire.AppendVarint(protowire.AppendTag(key, alarmMemberID, protowire.VarintType), member)
	}
	key = protowire.AppendVarint(protowire.AppendTag(key, alarmMemberKind, protowire.VarintType), kind)
	switch {
	case action == alarmActivate && kind != 0:
		a[string(key)] = kind
	case action == alarmDeactivate:
		delete(a, string(key))
	}
	return err
}

// refuses reports whether etcd refuses a request because of an active alarm.
func (a alarms) refuses(requestType protowire.Number, body []byte) bool {
	for _, kind := range a {
		if kind == alarmCorrupt && requestType != requestAlarm {
			return true
		}
		if kind == alarmNoSpace && needsSpace(requestType, body) {
			return true
		}
	}
	return false
}

// needsSpace reports whether etcd refuses a request during a NOSPACE alarm: a put, the grant of a lease, or a
// transaction with a put in either branch, whichever branch would be taken.
func needsSpace(requestType protowire.Number, body []byte) (needs bool) {
	if requestType != requestTxn {
		return requestType == requestPut || requestType == requestLeaseGrant
	}
	// Errors are ignored here, because replay.txn reports a malformed transaction.
	_ = forEachField(body, func(branch protowire.Number, _ uint64, op []byte) {
		if branch != txnSuccess && branch != txnFailure {
			return
		}
		_ = forEachField(op, func(kind protowire.Number, _ uint64, nested []byte) {
			needs = needs || kind == opPut || (kind == opTxn && needsSpace(requestTxn, nested))
		})
	})
	return needs
}
