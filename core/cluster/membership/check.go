package membership

import (
	"bytes"
	"errors"
	"fmt"

	"granary/core/cluster/membership/internal/timekeeping"
	"granary/core/lib/codec"
	"granary/core/rt"
)

// CheckRecord validates one of this package's records during an offline check of a store. known is false if
// the record belongs to another package.
func CheckRecord(key, value []byte) (known bool, err error) {
	if bytes.Equal(key, keyDocument) {
		doc, err := codec.Load[document](value, kindDocument)
		if err == nil && doc.Layout != nil {
			err = doc.Layouts.Validate()
		}
		return true, err
	}

	if known, err := timekeeping.CheckRecord(key, value); known {
		return true, err
	}

	if peer, ok := bytes.CutPrefix(key, keyLastHeard); ok {
		m, err := codec.Load[peerStoreRecord](value, kindLastHeard)
		if err == nil && (len(peer) != len(rt.NodeID{}) || m.Boot == 0) {
			err = errors.New("last-heard record has no node ID or a zero boot count")
		}
		return true, err
	}

	peer, ok := bytes.CutPrefix(key, keyTokens)
	if !ok {
		return false, nil
	}
	if len(peer) != len(rt.NodeID{}) || len(value) < 8 || len(value) > issuedTokenBytesMax {
		return true, fmt.Errorf("token key of %d bytes, expiry and store of %d bytes", len(peer), len(value))
	}
	return true, nil
}
