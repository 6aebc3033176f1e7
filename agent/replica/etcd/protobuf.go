package etcd

import "google.golang.org/protobuf/encoding/protowire"

// The package decodes etcd's protobuf messages by hand, and needs only these of their field numbers. Those of KeyValue
// are in entry.go, and those of InternalRaftRequest in replay.go.
const (
	// Record, the unit of a log file.
	recordType     = 1
	recordChecksum = 2
	recordData     = 3

	// Entry, the data of a record.
	raftEntryType  = 1
	raftEntryTerm  = 2
	raftEntryIndex = 3
	raftEntryData  = 4

	// PutRequest.
	putKey         = 1
	putValue       = 2
	putLease       = 3
	putIgnoreValue = 5
	putIgnoreLease = 6

	// DeleteRangeRequest.
	deleteKey      = 1
	deleteRangeEnd = 2

	// TxnRequest.
	txnCompare = 1
	txnSuccess = 2
	txnFailure = 3

	// RequestOp, one operation of a transaction.
	opPut         = 2
	opDeleteRange = 3
	opTxn         = 4

	// Compare, one condition of a transaction.
	compareResult         = 1
	compareTarget         = 2
	compareKey            = 3
	compareVersion        = 4
	compareCreateRevision = 5
	compareModRevision    = 6
	compareValue          = 7
	compareLease          = 8
	compareRangeEnd       = 64

	// CompactionRequest.
	compactionRevision = 1

	// LeaseGrantRequest and LeaseRevokeRequest.
	grantTTL = 1
	grantID  = 2
	revokeID = 1

	// Lease, a value in leaseBucket.
	storedLeaseID  = 1
	storedLeaseTTL = 2

	// AlarmRequest.
	alarmRequestAction = 1
	alarmRequestMember = 2
	alarmRequestKind   = 3

	// AlarmMember, a key in alarmBucket.
	alarmMemberID   = 1
	alarmMemberKind = 2

	// RangeResponse, and its ResponseHeader.
	rangeResponseHeader = 1
	headerRevision      = 3
)

// raftEntryNormal is the type of a log entry that carries a request. The other types change the membership.
const raftEntryNormal = 0

// Values of compareTarget: the property of a key that a condition tests.
const (
	targetVersion        = 0
	targetCreateRevision = 1
	targetModRevision    = 2
	targetValue          = 3
	targetLease          = 4
)

// forEachField calls visit with each field of a protobuf message. It passes a varint in n, and a length-delimited
// field in b. It skips fields of other wire types.
func forEachField(msg []byte, visit func(num protowire.Number, n uint64, b []byte)) error {
	for len(msg) > 0 {
		num, typ, n := protowire.ConsumeTag(msg)
		if n < 0 {
			return protowire.ParseError(n)
		}
		msg = msg[n:]
		switch typ {
		case protowire.VarintType:
			v, n := protowire.ConsumeVarint(msg)
			if n < 0 {
				return protowire.ParseError(n)
			}
			visit(num, v, nil)
			msg = msg[n:]
		case protowire.BytesType:
			b, n := protowire.ConsumeBytes(msg)
			if n < 0 {
				return protowire.ParseError(n)
			}
			visit(num, 0, b)
			msg = msg[n:]
		default:
			n := protowire.ConsumeFieldValue(num, typ, msg)
			if n < 0 {
				return protowire.ParseError(n)
			}
			msg = msg[n:]
		}
	}
	return nil
}
