package membership

import (
	"context"
	"errors"
	"testing"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
)

// A document with an unknown field is neither merged nor loaded, and the status says so.
func TestDocumentWithUnknownField(t *testing.T) {
	w := newTestCluster(t, 9, 1)
	w.found(1, 0)
	m := w.machines[0]
	w.must(m, func(ctx context.Context, c *Cluster) error {
		want := codec.ErrUnsupported
		newer := struct {
			document
			Added int `cbor:"99,keyasint"`
		}{document: c.docs.doc}
		raw, err := codec.Marshal(newer)
		if err != nil {
			return err
		}
		_, err = c.gossip.handleGossip(ctx, m.env.Self(), &gossipRequest{Doc: raw})
		if shown := c.Status().GossipError; !errors.Is(err, want) || !errors.Is(shown, want) {
			t.Errorf("gossip: %v; status: %v; want %v", err, shown, want)
		}

		err = c.store.Update(ctx, func(w kv.Writer) error {
			sealed, err := codec.Seal(kindDocument, 1, newer)
			w.Put(keyDocument, sealed)
			return err
		})
		if err != nil {
			return err
		}
		_, err = Open(Config{
			Env:      m.env,
			Store:    c.store,
			Clock:    c.clock,
			Group:    c.group,
			Identity: m.id,
			Self:     c.config.Self,
			Program:  c.config.Program,
		})
		if !errors.Is(err, want) {
			t.Errorf("start: %v, want %v", err, want)
		}
		return nil
	})
}
