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

// replyLimit bounds the life of a connection. The library expects a reply to each message of a transaction, and
// would wait for ever when the kernel rejects it as a whole. The limit leaves time to load a module from a slow card.
const replyLimit = 10 * time.Second

// dial connects to nftables for a few transactions. The caller closes the connection with CloseLasting.
func dial() (*nftables.Conn, error) {
	c, err := nftables.New(nftables.AsLasting(), nftables.WithSockOptions(func(c *netlink.Conn) error {
		return c.SetReadDeadline(time.Now().Add(replyLimit))
	}))
	if err == nil {
		if _, err = c.ListTablesOfFamily(nftables.TableFamilyARP); err == nil {
			return c, nil
		}
		c.CloseLasting()
	}
	for _, lasting := range []error{unix.EPROTONOSUPPORT, unix.EAFNOSUPPORT, unix.EOPNOTSUPP, unix.EINVAL, unix.EPERM} {
		if errors.Is(err, lasting) {
			return nil, fmt.Errorf("%w: %w", errNoTables, err)
		}
	}
	return nil, fmt.Errorf("connect to nftables: %w", err)
}
