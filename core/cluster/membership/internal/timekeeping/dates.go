package timekeeping

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
)

// keyDates is the key under which the accepted date (8 bytes) and the confirmed date (8 bytes) are stored.
var keyDates = []byte(keyspace.Dates)

// PutDates stores the dates of the HLC.
func PutDates(w kv.Writer, d hlc.Dates) {
	raw := binary.BigEndian.AppendUint64(nil, uint64(d.Accepted))
	w.Put(keyDates, binary.BigEndian.AppendUint64(raw, uint64(d.Confirmed)))
}

// ReadDates returns the dates that PutDates has stored. ok is false if the record is missing or damaged.
func ReadDates(r kv.Reader) (d hlc.Dates, ok bool) {
	raw := r.Get(keyDates)
	if len(raw) != 16 {
		return d, false
	}
	d.Accepted, d.Confirmed = hlc.Stamp(binary.BigEndian.Uint64(raw)), hlc.Stamp(binary.BigEndian.Uint64(raw[8:]))
	return d, true
}

// CheckRecord validates one of this package's records during an offline check. known is false for any other key.
func CheckRecord(key, value []byte) (known bool, err error) {
	known = bytes.Equal(key, keyCompliance) || bytes.Equal(key, keyDates)
	if known && len(value) != 16 {
		err = fmt.Errorf("clock record of %d bytes", len(value))
	}
	return known, err
}
