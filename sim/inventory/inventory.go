// Package inventory enumerates the rows stored on a node, so that checkers can compare replicas independently
// of anti-entropy.
//
// This package is not public API, and may change at any time.
package inventory

import (
	"bytes"

	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// RowSummary summarizes a table row as stored on one replica.
type RowSummary struct {
	Prefix    layout.Prefix // layout prefix of the row's partition key
	Global    bool          // the row is in a global table
	Key       string        // table, partition key and sort key
	Sum       uint64        // hash of the row and of its dependents on this node
	Tombstone bool          // the row is a tombstone that will be collected
}

// ForEachRow calls f for every replicated row of a node, in storage order.
//
// Cost: a full scan in a single transaction.
func ForEachRow(rows *replica.Store, f func(RowSummary)) error {
	return ForEachCanonicalRow(rows, func(dependent replica.Row) []byte { return dependent.Value }, f)
}

// ForEachCanonicalRow is like ForEachRow, but hashes the result of canonical in place of the value of each dependent.
func ForEachCanonicalRow(rows *replica.Store, canonical func(dependent replica.Row) []byte, f func(RowSummary)) error {
	return rows.KV().View(func(r kv.Reader) (failed error) {
		r.Ascend([]byte{rowkey.First}, []byte{rowkey.First + 1}, func(k, stored []byte) bool {
			s, at, err := rows.Registry().ParseKey(bytes.Clone(k))
			if err != nil || s.Derived() {
				return true
			}
			row := RowSummary{Prefix: rowkey.Prefix(k), Global: s.Global(), Key: string(k[rowkey.GroupLen-1:])}
			if row.Sum, failed = hashRow(r, s, at, k, stored, canonical); failed == nil {
				row.Tombstone, failed = isTombstone(r, s, k, stored)
			}
			if failed == nil {
				f(row)
			}
			return failed == nil
		})
		return failed
	})
}

// HasTombstone reports whether any row of a node is a tombstone that will be collected. It is much cheaper than
// ForEachRow, because it hashes nothing and stops at the first.
func HasTombstone(rows *replica.Store) (found bool, err error) {
	err = rows.KV().View(func(r kv.Reader) (failed error) {
		r.Ascend([]byte{rowkey.First}, []byte{rowkey.First + 1}, func(k, stored []byte) bool {
			if s, _, err := rows.Registry().ParseKey(bytes.Clone(k)); err == nil && !s.Derived() {
				found, failed = isTombstone(r, s, k, stored)
			}
			return !found && failed == nil
		})
		return failed
	})
	return found, err
}

func isTombstone(r kv.Reader, s replica.Schema, key, stored []byte) (bool, error) {
	if !s.Collectable() {
		return false, nil
	}
	row, err := s.Unseal(stored)
	if err != nil {
		return false, err
	}
	if _, dead, err := s.NewestStamp(row); !dead || err != nil {
		return false, err
	}
	kept, err := s.RetainsTombstone(r, key)
	return !kept, err
}

// hashRow returns the hash of a row and its dependents.
func hashRow(r kv.Reader, s replica.Schema, at replica.Address, key, stored []byte,
	canonical func(replica.Row) []byte) (uint64, error) {
	row, err := s.Unseal(stored)
	if err != nil {
		return 0, err
	}
	of := replica.NewReader(r, at.PK)
	all := merkle.DigestOfRow(key, row, false)
	_, err = s.Dependents(of, at, row, func(dependent replica.Row) {
		all = all.Add(merkle.DigestOfRow(of.KeyOf(dependent.Table, dependent.Sort), canonical(dependent), false))
	})
	return all.Sum[0], err
}
