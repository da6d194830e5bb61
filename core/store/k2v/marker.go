package k2v

import (
	"cmp"
	"encoding/base64"
	"slices"

	"granary/core/cluster/feature"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
)

// MarkerMax is the maximum size of an encoded PollRange marker in bytes.
const MarkerMax = 2 << 20

// markedNodesMax limits the number of nodes in each causal context of a marker, because joining contexts
// takes quadratic time.
const markedNodesMax = 256

// featureShortMarkers lets a marker forget a superseded conditional write. An older replica would report it again.
const featureShortMarkers feature.Feature = 8

var kindMarker = codec.Register(0x73, 1, "k2v marker")

// pollMarker records the writes that a PollRange client has seen: every write by each node up to that node's time
// in Clock, plus the later writes listed in Items.
//
// A node's time in Clock advances only with that node's own answer, because no other node is certain to have
// all of its writes.
type pollMarker struct {
	Clock crdt.Context `cbor:"1,keyasint,omitempty"`
	Items []seenItem   `cbor:"2,keyasint,omitempty"`
	// Floor is the timestamp up to which the client has received the deletion of every item that it has seen.
	Floor hlc.Stamp `cbor:"3,keyasint,omitempty"`
	// Cursors let replicas skip unchanged items. They are only an optimization, and do not affect which items
	// are new.
	Cursors []journalCursor `cbor:"4,keyasint,omitempty"`
}

// isInitial reports whether the client has not seen any item yet.
func (m pollMarker) isInitial() bool { return len(m.Clock) == 0 && len(m.Items) == 0 }

// seenItem is the sort key of an item and the causal context with which it was returned to the client.
type seenItem struct {
	SK   string       `cbor:"1,keyasint"`
	Seen crdt.Context `cbor:"2,keyasint"`
}

func seenItemOf(sk string, seen crdt.Context) seenItem { return seenItem{sk, seen.WithoutAllNodes()} }

// hasConditionalValue reports whether an item has the value of a conditional write.
//
// No replica answers for the conditional writes, so a marker has to list each such item. Once the value is superseded,
// the plain write that did so stands for it.
func hasConditionalValue(state crdt.DVVS) bool {
	return slices.ContainsFunc(state.Entries, func(e crdt.DVVSEntry) bool {
		return e.Node == conditionalActor && len(e.Values) > 0
	})
}

// polledContext returns the writes of an item that a marker must cover.
func polledContext(state crdt.DVVS) crdt.Context {
	if hasConditionalValue(state) {
		return state.Context()
	}
	return withoutConditionalWrites(state.Context())
}

func withoutConditionalWrites(c crdt.Context) crdt.Context {
	return slices.DeleteFunc(slices.Clone(c), func(d crdt.Dot) bool { return d.Node == conditionalActor })
}

func (m pollMarker) findItem(sk string) (int, bool) {
	return slices.BinarySearchFunc(m.Items, sk, func(t seenItem, sk string) int {
		return cmp.Compare(t.SK, sk)
	})
}

// hasUnseenWrites reports whether an item with the given context has writes that the marker does not cover.
func (m pollMarker) hasUnseenWrites(sk string, context crdt.Context) bool {
	seen := m.Clock
	if i, ok := m.findItem(sk); ok {
		seen = seen.Join(m.Items[i].Seen)
	}
	return context.WithoutAllNodes().HasWritesNotIn(seen)
}

// afterReplicaAnswer returns the marker advanced past the items that one replica returned to a poll. items
// must be sorted by sort key, and include all of that replica's own writes up to the time upto.
func (m pollMarker) afterReplicaAnswer(node uint64, items []seenItem, upto uint64) pollMarker {
	for _, t := range items {
		m.Clock = m.Clock.With(crdt.Dot{Node: node, Time: min(t.Seen.TimeOf(node), upto)})
	}
	return m.join(pollMarker{Items: items})
}

// join returns the union of two markers, in canonical form.
func (m pollMarker) join(o pollMarker) pollMarker {
	out := pollMarker{Clock: m.Clock.Join(o.Clock), Floor: max(m.Floor, o.Floor)}
	isCovered := func(d crdt.Dot) bool { return d.Time <= out.Clock.TimeOf(d.Node) }
	a, b := m.Items, o.Items
	for len(a) > 0 || len(b) > 0 {
		var t seenItem
		switch {
		case len(b) == 0 || (len(a) > 0 && a[0].SK < b[0].SK):
			t, a = a[0], a[1:]
		case len(a) == 0 || b[0].SK < a[0].SK:
			t, b = b[0], b[1:]
		default:
			t = seenItem{a[0].SK, a[0].Seen.Join(b[0].Seen)}
			a = a[1:]
			b = b[1:]
		}
		if t.Seen.HasWritesNotIn(out.Clock) {
			out.Items = append(out.Items, seenItem{t.SK, slices.DeleteFunc(slices.Clone(t.Seen), isCovered)})
		}
	}
	return out
}

// encode serializes the marker for clients. It returns ErrInvalid if the result exceeds MarkerMax.
func (m pollMarker) encode() (string, error) {
	b, err := codec.Seal(kindMarker, 1, m)
	if err != nil {
		return "", err
	}
	if len(b) > MarkerMax {
		return "", invalidf("the marker for this range is too large (%d bytes, at most %d): poll narrower ranges",
			len(b), MarkerMax)
	}
	return base64.RawURLEncoding.EncodeToString(b), nil
}

func parsePollMarker(text string) (pollMarker, error) {
	if len(text) > base64.RawURLEncoding.EncodedLen(MarkerMax) {
		return pollMarker{}, invalidf("seenMarker: %d bytes; at most %d", len(text), MarkerMax)
	}
	b, textErr := base64.RawURLEncoding.Strict().DecodeString(text)
	m, err := codec.Load[pollMarker](b, kindMarker)
	if textErr != nil || err != nil || !m.isCanonical() {
		return pollMarker{}, invalidf("seenMarker: not one that PollRange returned")
	}
	return m, nil
}

// isCanonical reports whether the marker has the canonical form that join produces.
func (m pollMarker) isCanonical() bool {
	sorted := func(c crdt.Context) bool {
		return len(c) <= markedNodesMax && slices.IsSortedFunc(c, func(a, b crdt.Dot) int {
			return cmp.Or(cmp.Compare(a.Node, b.Node), -1)
		})
	}
	for i, t := range m.Items {
		if !sorted(t.Seen) || (i > 0 && m.Items[i-1].SK >= t.SK) {
			return false
		}
	}
	return sorted(m.Clock) && len(m.Cursors) <= cursorsMax
}
