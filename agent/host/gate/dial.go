package gate

import (
	"errors"
	"fmt"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// errNoTables means that this process cannot use nftables at all.
var errNoTables = errors.New("nf_tables is not available")

// replyLimit bounds the lifetime of a connection. The library expects a reply to each message of a transaction, and
// would wait for ever when the kernel rejects the transaction as a whole. The limit leaves time to load a module from a
// slow disk.
const replyLimit = 10 * time.Second

// dial connects to nftables for a few transactions. The caller closes the connection with CloseLasting. The error is
// errNoTables if the kernel lacks nftables or this process may not use it.
func dial() (*nftables.Conn, error) {
	conn, err := nftables.New(nftables.AsLasting(), nftables.WithSockOptions(func(conn *netlink.Conn) error {
		return conn.SetReadDeadline(time.Now().Add(replyLimit))
	}))
	if err == nil {
		if _, err = conn.ListTablesOfFamily(nftables.TableFamilyARP); err == nil {
			return conn, nil
		}
		conn.CloseLasting()
	}
	for _, permanent := range []error{unix.EPROTONOSUPPORT, unix.EAFNOSUPPORT, unix.EOPNOTSUPP, unix.EINVAL, unix.EPERM} {
		if errors.Is(err, permanent) {
			return nil, fmt.Errorf("%w: %w", errNoTables, err)
		}
	}
	return nil, fmt.Errorf("connect to nftables: %w", err)
}
