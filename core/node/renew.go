package node

import (
	"context"
	"fmt"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/block"
)

// Renew gives a store that was restored from a copy a new identity. By that, peers tell it from the original,
// which has acknowledged data that the copy lacks. Renew also deletes the records of blocks that are not on
// the disk, and returns their number. The node must not run.
//
// Errors: of the store and the disk; the store must then not be used.
func Renew(ctx context.Context, env rt.Env, store kv.Store, disk block.Disk) (gone int, err error) {
	if gone, err = block.Forget(ctx, store, disk); err != nil {
		return gone, fmt.Errorf("compare the store with the blocks on the disk: %w", err)
	}
	sealed, err := codec.Seal(kindStore, 1, storeIdentity{ID: env.Secret(16), Boot: 1})
	if err == nil {
		err = store.Update(ctx, func(w kv.Writer) error { w.Put(keyStore, sealed); return nil })
	}
	if err != nil {
		return gone, fmt.Errorf("give the store an identity: %w", err)
	}
	return gone, nil
}
