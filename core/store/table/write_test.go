package table

import (
	"context"
	"errors"
	"slices"
	"testing"

	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// A refused item has no effect, and the other items of its batch are applied.
func TestRefusedItems(t *testing.T) {
	c := newTestCluster(t, 1, false)
	n := c.nodes[0]
	item := func(sort string) WriteItem {
		with, err := n.lists.EncodeRow([]byte("with "+sort), mark{Stamp: 1})
		if err != nil {
			t.Fatal(err)
		}
		return WriteItem{
			With: []replica.Row{with},
			Voted: func(s hlc.Stamp) ([]replica.Row, error) {
				row, err := n.marks.EncodeRow([]byte(sort), mark{Stamp: uint64(s)})
				return []replica.Row{row}, err
			},
		}
	}
	// The refused row comes after one that was stored already.
	late := item("x")
	row, err := n.marks.EncodeRow([]byte("refused"), mark{Stamp: 1})
	if err != nil {
		t.Fatal(err)
	}
	late.With = append(late.With, row)
	c.do(n, func(ctx context.Context) {
		items := []WriteItem{item("a"), late, item("b")}
		res := n.tables.Write(ctx, Write{Subject: "three", PK: markPK, Items: items})
		if res[0].Err != nil || res[2].Err != nil || !errors.Is(res[1].Err, &replica.Refusal{Code: "no"}) {
			t.Errorf("%v", res)
		}
		_, err := n.tables.WriteOne(ctx, Write{PK: markPK, Items: []WriteItem{late}})
		if !errors.Is(err, &replica.Refusal{Code: "no"}) {
			t.Error(err)
		}
	})
	for _, n := range c.nodes {
		if got := c.localRows(n, n.marks, markPK).keys(); !slices.Equal(got, []string{"a", "b"}) {
			t.Errorf("%s has %q", n.Name, got)
		}
		if got := c.localRows(n, n.lists, markPK).keys(); !slices.Equal(got, []string{"with a", "with b"}) {
			t.Errorf("%s has %q", n.Name, got)
		}
	}
}

// A quorum holds a newer timestamp than a write. The write is retried with a higher timestamp and can be read
// back.
func TestWriteExceedsNewerStamp(t *testing.T) {
	c := newTestCluster(t, 2, false)
	c.openConnections()
	ahead := uint64(0)
	c.do(c.nodes[0], func(context.Context) {
		ahead = uint64(hlc.At(c.nodes[0].Env.Wall()).Add(hlc.SkewMax / 2))
	})
	for _, n := range c.nodes[:2] {
		c.mergeRows(n, n.marks, markPK, marks{"k": {Stamp: ahead}})
	}
	n := c.nodes[2]
	var stamp hlc.Stamp
	trips := c.do(n, func(ctx context.Context) {
		voted := func(s hlc.Stamp) ([]replica.Row, error) {
			row, err := n.marks.EncodeRow([]byte("k"), mark{Stamp: uint64(s), Dead: true})
			return []replica.Row{row}, err
		}
		var err error
		stamp, err = n.tables.WriteOne(ctx, Write{PK: markPK, Items: []WriteItem{{Voted: voted}}})
		if err != nil || uint64(stamp) <= ahead {
			t.Errorf("stamp %v, %v; the head was %v", stamp, err, hlc.Stamp(ahead))
		}
	})
	if trips != 2 {
		t.Errorf("%d round trips", trips)
	}
}

// A Fetch joins the rows of a read quorum, and sends them to the replicas that lack them.
func TestFetchRepairs(t *testing.T) {
	c := newTestCluster(t, 3, false)
	c.openConnections()
	c.mergeRows(c.nodes[1], c.nodes[1].marks, markPK, marks{"k": {Stamp: 5}})
	c.mergeRows(c.nodes[2], c.nodes[2].marks, markPK, marks{"k": {Stamp: 7, Dead: true}})
	n := c.nodes[0]
	trips := c.do(n, func(ctx context.Context) {
		f, err := n.tables.Fetch(ctx, "row", markPK, []byte("k"), "k", ReadOptions{})
		if err != nil {
			t.Error(err)
			return
		}
		defer f.Close()
		for f.AwaitReply(ctx) {
		}
		if m, ok, err := DecodeRow(f, n.marks, []byte("k")); !ok || err != nil || m.Stamp != 7 {
			t.Errorf("%+v, %v, %v", m, ok, err)
		}
	})
	if trips != 1 {
		t.Errorf("%d round trips", trips)
	}
	if err := c.Sched.Run(lateReplyTimeout); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.nodes {
		if m := c.localRows(n, n.marks, markPK)["k"]; m.Stamp != 7 || !m.Dead {
			t.Errorf("%s has %+v", n.Name, m)
		}
	}
}
