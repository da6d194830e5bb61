package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"granary/core/cluster/membership"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
)

// keyClockCeiling is the key of the ceiling of the hybrid logical clock.
var keyClockCeiling = []byte(keyspace.ClockCeiling)

var identityRecord = record.Declare(keyspace.StoreIdentity, codec.Register(0x02, 1, "store identity"),
	storeIdentity.validate)

// storeIdentity identifies a node's local store, so that peers can distinguish a replaced or restored store
// from the one that took part in earlier quorums.
type storeIdentity struct {
	ID   []byte `cbor:"1,keyasint"` // 16 random bytes
	Boot uint64 `cbor:"2,keyasint"` // number of starts
	// Nonce is a random value that changes at every start.
	Nonce uint64 `cbor:"3,keyasint,omitempty"`
	// Base is the commit count at the earliest start for which peers have not yet ruled out a rollback.
	Base uint64 `cbor:"5,keyasint,omitempty"`
	// NeedsBlockCheck is set if the store was rolled back and its block records have not yet been reconciled
	// with the disk.
	NeedsBlockCheck bool `cbor:"4,keyasint,omitempty"`
}

func (s storeIdentity) validate() error {
	if len(s.ID) != 16 || (s.Boot == 0 && !s.NeedsBlockCheck) {
		return errors.New("the store ID is missing, or the store was never started")
	}
	return nil
}

// incrementBootCount increments the store's boot count and draws a new nonce. On the first start it also assigns the
// store ID.
func (n *Node) incrementBootCount(ctx context.Context) error {
	if len(n.storeID.ID) == 0 {
		n.storeID.ID = n.env.Secret(16)
	}
	n.storeID.Boot++
	n.storeID.Nonce = binary.BigEndian.Uint64(n.env.Secret(8))
	return n.saveStoreIdentity(ctx)
}

// saveStoreIdentity persists the store's identity and format, and marks the store as unverified until peers
// confirm that it was not rolled back.
func (n *Node) saveStoreIdentity(ctx context.Context) error {
	err := n.kv.Store.Update(ctx, func(w kv.Writer) error {
		trusted, err := membership.MarkUnverified(w, n.env.Self())
		if trusted {
			n.storeID.Base = readCommitCount(w)
		}
		if err != nil {
			return err
		}
		return errors.Join(formatRecord.Put(w, n.format), identityRecord.Put(w, n.storeID))
	})
	if err != nil {
		return fmt.Errorf("save the store identity: %w", err)
	}
	return nil
}
