package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"granary/core/lib/codec"
	"granary/core/store/table/replica"
)

func TestResumeIsStrict(t *testing.T) {
	for _, r := range []ListPosition{{}, AfterKey(nil), AfterKey([]byte("k")), AfterPrefix([]byte("p/"))} {
		back, err := ParseListPosition(r.Encode())
		if err != nil || back.kind != r.kind || !bytes.Equal(back.key, r.key) || back.IsZero() != r.IsZero() {
			t.Errorf("%+v came back as %+v, %v", r, back, err)
		}
	}
	if got := AfterPrefix([]byte("p/")).Encode(); !bytes.Equal(got, []byte("\x01\x02p/")) {
		t.Errorf("golden: %x", got)
	}
	long := "\x01\x01" + string(make([]byte, 5000))
	for _, bad := range []string{"\x00", "\x01", "\x02\x01k", "\x01\x00", "\x01\x03k", "\x01\x02", long} {
		if _, err := ParseListPosition([]byte(bad)); !errors.Is(err, ErrBadListPosition) {
			t.Errorf("%.20q: %v, want ErrBadResume", bad, err)
		}
	}
}

//fuzz:strangers
func FuzzParseResume(f *testing.F) {
	for _, r := range []ListPosition{{}, AfterKey([]byte("k")), AfterPrefix([]byte("\xff\xff"))} {
		f.Add(r.Encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := ParseListPosition(b)
		if err == nil && !bytes.Equal(r.Encode(), b) {
			t.Fatalf("%x read as %+v, written as %x", b, r, r.Encode())
		}
		if start, ok := r.startKey(); ok && err == nil && bytes.Compare(start, r.key) < 0 {
			t.Fatalf("%+v starts at %x", r, start)
		}
	})
}

//fuzz:others
func FuzzUnpack(f *testing.F) {
	f.Add([]byte{}, 0)
	f.Add(packRow(packRow(nil, nil, []byte("row"), true), []byte("b"), nil, false), 2)
	f.Add([]byte{1, 'a', 0xff}, 1)
	f.Fuzz(func(t *testing.T, b []byte, count int) {
		rows, err := unpackRows(b, count)
		if err != nil {
			return
		}
		var again []byte
		for _, r := range rows {
			again = packRow(again, r.sort, r.row, r.live)
		}
		back, err := unpackRows(again, count)
		if err != nil || fmt.Sprint(back) != fmt.Sprint(rows) {
			t.Fatalf("%v came back as %v, %v", rows, back, err)
		}
	})
}

// A row that fails its checksum is an error, never an absent row.
func TestDamagedRowFailsThePage(t *testing.T) {
	tab := replica.Register(&replica.Registry{}, markDef())
	h := marks{"a": {Stamp: 1}, "b": {Stamp: 1}}.store(t, tab)
	h.values[1][5] ^= 1
	asks := []pageQuery{{LiveLimit: 10, DeadLimit: 10}}
	req := &pageRequest{PK: markPK, Queries: asks}
	_, err := scanLocalPage(context.Background(), h.View, tab.Schema(), req, pageLimits{1000, 1000})
	if !errors.Is(err, codec.ErrCorrupt) {
		t.Fatalf("%v, want ErrCorrupt", err)
	}
}

// A replica's answer that does not match its request is rejected entirely.
func TestAnswersAreChecked(t *testing.T) {
	ask := []pageQuery{{Start: []byte("b"), End: []byte("d")}}
	row := func(sorts ...string) (a pageAnswer) {
		for _, s := range sorts {
			a.Rows = packRow(a.Rows, []byte(s), []byte("v"), true)
			a.Count++
		}
		a.End = []byte("c")
		return a
	}
	for name, answers := range map[string][]pageAnswer{
		"none":            {},
		"two":             {row("b"), row("b")},
		"below the range": {row("a")},
		"above the range": {row("d")},
		"behind its end":  {row("b", "cc")},
		"not ascending":   {row("c", "b")},
		"nothing done":    {{}},
		"end outside":     {{End: []byte("e")}},
		"count":           {{Count: 2, Rows: row("b").Rows, Whole: true}},
		"rest":            {{Rows: row("b").Rows, Whole: true}},
		"run outside":     {{Runs: []deadRun{{After: []byte("a")}}, Whole: true}},
		"run at its end":  {{Runs: []deadRun{{After: []byte("c")}}, End: []byte("c")}},
		"huge count":      {{Count: 1 << 60, Whole: true}},
	} {
		if _, err := (&pageResponse{Answers: answers}).unpackAnswers(ask); !errors.Is(err, replica.ErrMalformedRow) {
			t.Errorf("%s: %v, want ErrMalformedRow", name, err)
		}
	}
	if _, err := (&pageResponse{Answers: []pageAnswer{row("b", "c")}}).unpackAnswers(ask); err != nil {
		t.Error(err)
	}
}

// The response size is bounded for any request. A single row above the limit is still sent.
func TestPageBytesAreBounded(t *testing.T) {
	def := markDef()
	def.Summary = nil
	tab := replica.Register(&replica.Registry{}, def)
	m := marks{}
	for i := range 100 {
		m[fmt.Sprintf("%03d", i)] = mark{Stamp: 1, Pad: make([]byte, 1000)}
	}
	m["000"] = mark{Stamp: 1, Pad: make([]byte, 50_000)}
	h := m.store(t, tab)
	asks := make([]pageQuery, 20)
	for i := range asks {
		asks[i] = pageQuery{LiveLimit: 1000, DeadLimit: 1000}
	}
	const limit = 40_000
	for n, first := range map[int]bool{1: true, 20: false} {
		req := &pageRequest{PK: markPK, Queries: slices.Clone(asks[:n])}
		if !first {
			for i := range req.Queries {
				req.Queries[i].Start = []byte("001")
			}
		}
		resp, err := scanLocalPage(context.Background(), h.View, tab.Schema(), req, pageLimits{limit, 10})
		if err != nil {
			t.Fatal(err)
		}
		size, rows := 0, 0
		for _, a := range resp.Answers {
			size, rows = size+len(a.Rows), rows+a.Count
		}
		if (first && rows != 1) || (!first && (size > limit || rows < 20)) {
			t.Errorf("%d ranges: %d rows of %d bytes", n, rows, size)
		}
	}
}
