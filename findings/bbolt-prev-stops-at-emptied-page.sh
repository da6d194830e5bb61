#!/usr/bin/env bash
# bbolt documents that Cursor.Prev returns a nil key at the beginning of the bucket. In a write transaction, it also does
# so at a page whose keys the transaction has deleted, even with a new cursor. A backward scan then ends early, while a
# forward scan is complete. prod/internal/storage/bolt/cursor.go works around this.
#
# Seen with bbolt v1.5.0: of 20 keys, a forward scan finds 20 and a backward scan 10.
# Exits 0 while that is so. Needs Go.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cat > "$dir/main.go" <<'GO'
package main

import (
	"fmt"

	"go.etcd.io/bbolt"
)

func main() {
	db, _ := bbolt.Open("db", 0o600, nil)
	db.Update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucket([]byte("b"))
		for i := range 1000 {
			b.Put(fmt.Appendf(nil, "%04d", i), make([]byte, 100))
		}
		return err
	})
	db.Update(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte("b"))
		for i := 10; i < 990; i++ {
			b.Delete(fmt.Appendf(nil, "%04d", i))
		}
		c, forward, backward := b.Cursor(), 0, 0
		for k, _ := c.First(); k != nil; k, _ = c.Next() {
			forward++
		}
		for k, _ := c.Last(); k != nil; k, _ = c.Prev() {
			backward++
		}
		fmt.Println("forward", forward, "backward", backward)
		return nil
	})
}
GO
cd "$dir"
go mod init finding 2>/dev/null
go get go.etcd.io/bbolt@v1.5.0 2>/dev/null
go run . | tee out
grep -q 'forward 20 backward 10' out
