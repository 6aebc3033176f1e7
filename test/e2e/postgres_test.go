//go:build e2e

package e2e

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"strconv"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// database is a client of a PostgreSQL that asks for no password. Each call has a connection of its own.
type database struct {
	from    place
	address string
}

// query runs statements in one transaction, and returns the first value of the last row. It tries once.
func (d database) query(ctx context.Context, sql string) (value string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	dial, cancel := context.WithTimeout(ctx, time.Second) // A port without a pod may be silent.
	defer cancel()
	conn, err := d.from.DialContext(dial, "tcp", d.address)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	conn.SetDeadline(deadline)
	in := bufio.NewReader(conn)
	for _, m := range []struct{ kind, body string }{{"", "\x00\x03\x00\x00user\x00postgres\x00\x00"}, {"Q", sql + "\x00"}} {
		if _, err := conn.Write(append(binary.BigEndian.AppendUint32([]byte(m.kind), uint32(4+len(m.body))), m.body...)); err != nil {
			return "", err
		}
		if value, err = readUntilReady(in); err != nil {
			return "", err
		}
	}
	return value, nil
}

// readUntilReady reads the messages of PostgreSQL up to ReadyForQuery, and returns the first value of the last DataRow.
func readUntilReady(in io.Reader) (value string, err error) {
	for {
		var head struct {
			Kind byte
			Size uint32
		}
		if err := binary.Read(in, binary.BigEndian, &head); err != nil {
			return "", err
		}
		body := make([]byte, head.Size-4)
		if _, err := io.ReadFull(in, body); err != nil {
			return "", err
		}
		switch head.Kind {
		case 'E':
			return "", fmt.Errorf("PostgreSQL answers %q", body)
		case 'D':
			size := max(0, int32(binary.BigEndian.Uint32(body[2:]))) // -1 is NULL
			value = string(body[6 : 6+size])
		case 'Z':
			return value, nil
		}
	}
}

const createRows = "create table if not exists rows (id bigserial primary key, text text);"

// insert commits some rows.
func (d database) insert(ctx context.Context, rows int) error {
	_, err := d.query(ctx, fmt.Sprintf(createRows+"insert into rows (text) select md5(random()::text) from generate_series(1, %d)", rows))
	return err
}

// count waits until the database answers, and returns the number of its rows.
func (d database) count(t *testing.T) (rows int) {
	t.Helper()
	ok(t, hosts.Until(within(t, 4*time.Minute), "PostgreSQL at "+d.address, func(ctx context.Context) error {
		text, err := d.query(ctx, createRows+"select count(*) from rows")
		if err == nil {
			rows, err = strconv.Atoi(text)
		}
		return err
	}))
	return rows
}

// rowCount has the bounds of what a database may hold. A commit whose answer was lost may have happened.
type rowCount struct{ acknowledged, attempted int }

// keepInserting commits one row after the other, until the function that it returns is called.
func (d database) keepInserting(t *testing.T) (end func() rowCount) {
	before := d.count(t)
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan rowCount, 1)
	go func() {
		rows, tick := rowCount{before, before}, time.Tick(100*time.Millisecond)
		for ctx.Err() == nil {
			rows.attempted++
			if d.insert(t.Context(), 1) == nil {
				rows.acknowledged++
			}
			<-tick
		}
		result <- rows
	}()
	return func() rowCount {
		cancel()
		return <-result
	}
}

// wantRows checks that the database has all rows that it has acknowledged, and no others. It returns their number.
func (d database) wantRows(t *testing.T, want rowCount) int {
	t.Helper()
	got := d.count(t)
	if t.Logf("%s has %d rows, of %+v", d.address, got, want); got < want.acknowledged || got > want.attempted {
		t.Fatal("rows were lost or added")
	}
	return got
}
