package health

import (
	"encoding/binary"
	"fmt"
	"testing"

	"granary/core/layout"
	"granary/core/lib/kv/memkv"
	"granary/core/lib/kv/overlay"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// An estimate tells buckets of large objects from those of small ones, even if one folder has all the small objects,
// and reads only a fraction of their rows.
func TestRowEstimate(t *testing.T) {
	const (
		objects = 10_000
		small   = 20_000
		large   = 4 << 20
	)
	rowsRead := 0
	hash := func(key, stored []byte) merkle.Digest {
		rowsRead++
		d := merkle.DigestOfRow(key, stored, false)
		d.Usage.Bytes = int64(binary.BigEndian.Uint64(stored))
		return d
	}
	store := overlay.New()
	store.Reset(memkv.NewDiskImage().Reader())
	tree := merkle.Tree{Writer: store, Hash: hash}
	smallObjects := []int{0, objects, objects / 2} // by partition
	for partition, count := range smallObjects {
		for i := range objects {
			size := uint64(large)
			if i < count {
				size = small
			}
			key := rowkey.Append(nil, layout.Prefix(partition<<14), uint8(replica.Object), nil,
				fmt.Appendf(nil, "%05d", i))
			row := binary.BigEndian.AppendUint64(nil, size)
			tree.Put(key, row)
			tree.UpdateRow(key, merkle.Digest{}, hash(key, row))
		}
	}

	rowsRead = 0
	sizes, err := estimateRowBytes(t.Context(), merkle.View{Reader: store, Hash: hash}, 4)
	if err != nil || rowsRead > 2048 || sizes[3] != 0 {
		t.Fatalf("sizes %v after %d rows: %v", sizes, rowsRead, err)
	}
	for partition, count := range smallObjects {
		const rowBytes = 400
		want := uint64(count*small + objects*rowBytes)
		if got := sizes[partition]; got < want*3/4 || got > want*5/4 {
			t.Errorf("partition %d has %d bytes, want about %d", partition, got, want)
		}
	}
}
