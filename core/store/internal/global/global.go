// Package global reads, writes and caches the rows of the tables that every node stores. Packages identity and bucket
// are built on it.
//
// A lookup reads this node's copy, whose staleness a lease bounds (see table.Tables.AwaitLease), and confirms a miss
// with a quorum of the voters. A change reads from a quorum, and writes with a timestamp above all that it read.
package global

import (
	"context"
	"fmt"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// confirmRate limits the quorum confirmations of lookup misses, per second and kind of lookup, for
// unauthenticated requests such as those with an unknown key and CORS preflights. A single client address may
// use half of the rate. All file lookups count as one address.
const confirmRate = 40

// Client is a node's access to the global tables. It is safe for concurrent use.
type Client struct {
	env     rt.Env
	tables  *table.Tables
	clock   *hlc.Clock
	limiter *limit.Limiter
}

// NewClient returns a Client with its own limit on the confirmations of lookup misses.
func NewClient(env rt.Env, tables *table.Tables, clock *hlc.Clock) *Client {
	return &Client{env, tables, clock, limit.NewLimiter(env, confirmRate, time.Second)}
}

// RegisterFetch makes this node answer the quorum reads of a table, which refer to it by the name fetch.
func RegisterFetch[T any](c *Client, t replica.Table[T], fetch string) {
	c.tables.RegisterFetch(fetch, table.RowFetcher(t))
}

// ReadLocal reads a row of a global table from this node's copy. It returns the zero value if the row is
// missing.
func ReadLocal[T any](c *Client, t replica.Table[T], sort string) (v T, err error) {
	err = c.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		v, _, err = t.Get(r, []byte(sort))
		return err
	})
	return v, err
}

// ScanLocal calls f for each row in this node's copy whose sort key starts with prefix, in order. f must not block.
func ScanLocal[T any](c *Client, t replica.Table[T], prefix string, f func(sort string, row T)) error {
	return c.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		return t.Scan(r, []byte(prefix), kv.PrefixEnd([]byte(prefix)), func(sort []byte, row T) bool {
			f(string(sort), row)
			return true
		})
	})
}

// TimestampedRow is implemented by rows that can report their newest timestamp.
type TimestampedRow interface {
	// MaxStamp returns the newest timestamp in the row.
	MaxStamp() hlc.Stamp
}

// ReadQuorum reads a row of a global table from a quorum of the voters.
func ReadQuorum[T any](ctx context.Context, c *Client, t replica.Table[T], fetch, sort string) (v T, err error) {
	f, err := c.tables.FetchGlobal(ctx, fetch, []byte(sort), fmt.Sprintf("%s %q", fetch, sort))
	if err != nil {
		return v, err
	}
	defer f.Close()
	v, _, err = table.DecodeRow(f, t, []byte(sort))
	return v, err
}

// ReadForChange reads a row of a global table from a quorum, and also returns a timestamp above all
// timestamps in the row, so that an update wins despite clock skew.
func ReadForChange[T TimestampedRow](ctx context.Context, c *Client, t replica.Table[T], fetch, sort string) (v T,
	stamp hlc.Stamp, err error) {
	if v, err = ReadQuorum(ctx, c, t, fetch, sort); err == nil {
		stamp, err = c.clock.NowAfter(ctx, v.MaxStamp())
	}
	return v, stamp, err
}

// AdmitLookupMiss limits how often unauthenticated requests for unknown names may trigger a quorum read.
// A context from limit.WithTrust is exempt. If the limit is exceeded, the error matches quorum.ErrUnavailable.
func (c *Client) AdmitLookupMiss(ctx context.Context, kind, name string) error {
	if limit.IsTrusted(ctx) {
		return nil
	}
	_, ok := c.limiter.Reserve(kind+" for "+limit.ClientFrom(ctx).Address, 2, 0)
	if ok {
		_, ok = c.limiter.Reserve(kind, 1, 0)
	}
	if ok {
		return nil
	}
	c.env.Count("lookups_throttled_total", 1)
	return fmt.Errorf("%s %.40q: %w", kind, name, throttledError{})
}

// throttledError is handled like a missing quorum, but its message does not suggest that nodes are offline.
type throttledError struct{}

// Error returns the message.
func (throttledError) Error() string {
	return "too many requests for unknown names, try again in a second"
}

// Unwrap returns quorum.ErrUnavailable.
func (throttledError) Unwrap() error { return quorum.ErrUnavailable }

// Write merges v into a row of a global table, at a write quorum of the voters and at this node.
func Write[T any](ctx context.Context, c *Client, t replica.Table[T], sort string, v T) error {
	row, err := t.EncodeRow([]byte(sort), v)
	if err != nil {
		return err
	}
	if err := c.WriteEncoded(ctx, sort, row); err != nil {
		return err
	}
	// Apply the row locally too, so that later requests to this node see the change even if it was not part
	// of the quorum.
	return c.tables.Apply(ctx, replica.GlobalPK(), []replica.Row{row})
}

// WriteEncoded sends a row of a global table to all nodes, and waits for a write quorum of the voters.
func (c *Client) WriteEncoded(ctx context.Context, subject string, row replica.Row) error {
	_, err := c.tables.WriteOne(ctx, table.Write{
		Subject: fmt.Sprintf("%q", subject),
		PK:      replica.GlobalPK(),
		Global:  true,
		Items:   []table.WriteItem{{With: []replica.Row{row}}},
	})
	return err
}

// DecodeRegister decodes the value of a Paxos register. It returns the zero value if the register was never written.
func DecodeRegister[T any](value []byte, kind codec.Kind) (v T, err error) {
	if value == nil {
		return v, nil
	}
	return codec.Load[T](value, kind)
}
