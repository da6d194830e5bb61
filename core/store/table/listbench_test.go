package table

import (
	"context"
	"fmt"
	"testing"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// object resembles the row of an object, with fields that a listing shows and others.
type object struct {
	Winner winner     `cbor:"1,keyasint"`
	Marks  [][16]byte `cbor:"2,keyasint,omitempty"`
}

type winner struct {
	ID      [16]byte    `cbor:"1,keyasint"`
	Stamp   uint64      `cbor:"2,keyasint"`
	State   uint8       `cbor:"3,keyasint"`
	Size    int64       `cbor:"4,keyasint,omitempty"`
	ETag    string      `cbor:"5,keyasint,omitempty"`
	Headers [][2]string `cbor:"6,keyasint,omitempty"`
	Blocks  []byte      `cbor:"10,keyasint,omitempty"`
}

// listedFields are those that a listing shows.
var listedFields = []replica.FieldSelector{{
	Key: 1,
	In: []replica.FieldSelector{{Key: 1}, {Key: 2}, {Key: 3},
		{Key: 4}, {Key: 5}},
}}

var kindTestObject = codec.Register(0xf2, 1, "test object")

func objectDef() replica.TableDef[object] {
	return replica.TableDef[object]{
		ID:    201,
		Name:  "test object",
		Kind:  kindTestObject,
		PKLen: 1,
		Join: func(a, b object) object {
			if a.Winner.Stamp < b.Winner.Stamp {
				return b
			}
			return a
		},
		ListHooks: replica.ListHooks[object]{
			Live:    func(o object) bool { return o.Winner.State == 1 },
			Summary: summary,
		},
	}
}

func summary(dst, row []byte) ([]byte, bool, error) {
	dst, err := replica.PickSubset(dst, row, listedFields)
	return dst, replica.PickUint(row, 1, 3) == 1, err
}

func objectStore(b testing.TB, n int) *fixedStore {
	h := &fixedStore{}
	prefix := layout.PrefixOf(markPK)
	for i := range n {
		o := object{Winner: winner{
			Stamp:   uint64(i) << 30,
			State:   1,
			Size:    12345678,
			ETag:    fmt.Sprintf("%032x", i),
			Headers: [][2]string{{"Content-Type", "image/jpeg"}, {"x-amz-meta-origin", "camera 7"}},
			Blocks:  make([]byte, 12*32),
		}}
		row, err := codec.Marshal(o)
		if err != nil {
			b.Fatal(err)
		}
		stored, err := codec.Seal(kindTestObject, 1, storedRow{row})
		if err != nil {
			b.Fatal(err)
		}
		sort := fmt.Appendf(nil, "photos/2025/11/IMG_%08d.jpeg", i)
		h.keys = append(h.keys, rowkey.Append(nil, prefix, byte(201), markPK, sort))
		h.values = append(h.values, stored)
	}
	return h
}

// A full page of one replica: its scan, and the merge and decoding of two equal answers.
func BenchmarkPage(b *testing.B) {
	h := objectStore(b, 5_000)
	ctx := context.Background()
	for _, kind := range []string{"decode", "glance"} {
		def := objectDef()
		if kind == "decode" {
			def.Summary = nil
		}
		tab := replica.Register(&replica.Registry{}, def)
		l := newListMerger(tab.Schema(), ListRequest{Delimiter: []byte("\x00")}, false, runRowsDefault)
		asks := l.nextQueries()
		req := &pageRequest{Table: 201, PK: markPK, Queries: asks}
		limits := pageLimits{pageBytesMax, pageRowsPerTx}
		resp, err := scanLocalPage(ctx, h.View, tab.Schema(), req, limits)
		if err != nil {
			b.Fatal(err)
		}
		b.Run("scan/"+kind, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := scanLocalPage(ctx, h.View, tab.Schema(), req, limits); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(resp.Answers[0].Rows)), "wire-bytes")
		})
		if kind == "decode" {
			continue
		}
		b.Run("merge", func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				l := newListMerger(tab.Schema(), ListRequest{Delimiter: []byte("\x00")}, false, runRowsDefault)
				l.nextQueries()
				var answers [][]replicaPage
				for range 2 {
					got, err := resp.unpackAnswers(asks)
					if err != nil {
						b.Fatal(err)
					}
					answers = append(answers, got)
				}
				if err := l.mergeAnswers(answers); err != nil {
					b.Fatal(err)
				}
				page, err := decodePage(l, tab.Decode)
				if err != nil || len(page.Items) != ListMax {
					b.Fatal(len(page.Items), err)
				}
			}
		})
	}
}

// A page of 1,000 prefixes, each of five rows.
func BenchmarkFoldedPage(b *testing.B) {
	tab := replica.Register(&replica.Registry{}, markDef())
	m := marks{}
	for i := range 6_000 {
		m[fmt.Sprintf("dir%05d/file%d", i/5, i%5)] = mark{Stamp: 1}
	}
	h := m.store(b, tab)
	req := &pageRequest{Table: 200, PK: markPK}
	b.ReportAllocs()
	for b.Loop() {
		l := newListMerger(tab.Schema(), ListRequest{Delimiter: []byte("/")}, false, runRowsDefault)
		req.Queries = l.nextQueries()
		resp, err := scanLocalPage(context.Background(), h.View, tab.Schema(),
			req, pageLimits{pageBytesMax, pageRowsPerTx})
		if err != nil {
			b.Fatal(err)
		}
		one, err := resp.unpackAnswers(req.Queries)
		if err != nil {
			b.Fatal(err)
		}
		if err := l.mergeAnswers([][]replicaPage{one, one}); err != nil || len(l.items) != ListMax {
			b.Fatal(len(l.items), err)
		}
	}
}
