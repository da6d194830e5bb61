package k2v

import (
	"cmp"
	"encoding/base64"
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
)

// MarkerMax bounds an encoded marker, in bytes.
const MarkerMax = 2 << 20

// markedNodesMax bounds the nodes in each context of a marker. Joining contexts takes quadratic time.
const markedNodesMax = 256

var kindMarker = codec.Register(0x73, 1, "k2v marker")

// marker is what a client of PollRange has seen: all that each node wrote in the range up to its time in
// Clock, and for the items in Items also later writes.
//
// Only a node's own answer moves its time in Clock, since no other node knows all of its writes.
type marker struct {
	Clock crdt.Context `cbor:"1,keyasint,omitempty"`
	Items []seenItem   `cbor:"2,keyasint,omitempty"`
	// Floor: all deletions up to it were returned, of items that had been returned.
	Floor hlc.Stamp `cbor:"3,keyasint,omitempty"`
	// Cursors spare replicas the reading of items that have not changed. They say nothing that the rest does
	// not.
	Cursors []cursor `cbor:"4,keyasint,omitempty"`
}

// fresh reports whether nothing was returned yet.
func (m marker) fresh() bool { return len(m.Clock) == 0 && len(m.Items) == 0 }

// seenItem is an item in a state that was returned.
type seenItem struct {
	SK   string       `cbor:"1,keyasint"`
	Seen crdt.Context `cbor:"2,keyasint"`
}

func seenItemOf(sk string, seen crdt.Context) seenItem { return seenItem{sk, seen.Named()} }

func (m marker) find(sk string) (int, bool) {
	return slices.BinarySearchFunc(m.Items, sk, func(t seenItem, sk string) int {
		return cmp.Compare(t.SK,
			sk)
	})
}

// isNew reports whether an item with that context has writes that were not returned.
func (m marker) isNew(sk string, context crdt.Context) bool {
	seen := m.Clock
	if i, ok := m.find(sk); ok {
		seen = seen.Join(m.Items[i].Seen)
	}
	return context.Named().Newer(seen)
}

// mark returns the marker after a node's answer: items are those new to m, ordered by sort key. They
// have all writes of the node up to a time.
func (m marker) mark(node uint64, items []seenItem, upto uint64) marker {
	for _, t := range items {
		m.Clock = m.Clock.With(crdt.Dot{Node: node, Time: min(t.Seen.At(node), upto)})
	}
	return m.join(marker{Items: items})
}

// join returns what m or o has seen, in its canonical form.
func (m marker) join(o marker) marker {
	out := marker{Clock: m.Clock.Join(o.Clock), Floor: max(m.Floor, o.Floor)}
	a, b := m.Items, o.Items
	for len(a) > 0 || len(b) > 0 {
		var t seenItem
		switch {
		case len(b) == 0 || len(a) > 0 && a[0].SK < b[0].SK:
			t, a = a[0], a[1:]
		case len(a) == 0 || b[0].SK < a[0].SK:
			t, b = b[0], b[1:]
		default:
			t, a, b = seenItem{a[0].SK, a[0].Seen.Join(b[0].Seen)}, a[1:], b[1:]
		}
		if beyond := t.beyond(out.Clock); len(beyond.Seen) > 0 {
			out.Items = append(out.Items, beyond)
		}
	}
	return out
}

// beyond removes from an item's context what the clock covers.
func (t seenItem) beyond(clock crdt.Context) seenItem {
	var rest crdt.Context
	for _, d := range t.Seen {
		if d.Time > clock.At(d.Node) {
			rest = append(rest, d)
		}
	}
	return seenItem{t.SK, rest}
}

// restrict removes the items for whose sort keys hold returns false.
func (m marker) restrict(hold func(sk string) bool) marker {
	var items []seenItem
	for _, t := range m.Items {
		if hold(t.SK) {
			items = append(items, t)
		}
	}
	return marker{m.Clock, items, m.Floor, m.Cursors}
}

// encode returns the marker for clients. Errors: ErrInvalid if it would be too long.
func (m marker) encode() (string, error) {
	b, err := codec.Seal(kindMarker, 1, m)
	if err != nil {
		return "", err
	}
	if len(b) > MarkerMax {
		return "", invalid("the range holds more than a marker can name (%d bytes, at most %d): "+
			"poll narrower ranges",
			len(b), MarkerMax)
	}
	return base64.RawURLEncoding.EncodeToString(b), nil
}

func parseMarker(text string) (marker, error) {
	if len(text) > base64.RawURLEncoding.EncodedLen(MarkerMax) {
		return marker{}, invalid("seenMarker: %d bytes; at most %d", len(text), MarkerMax)
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(text)
	if err != nil {
		return marker{}, invalid("seenMarker: not one that PollRange returned")
	}
	m, err := codec.Load[marker](b, kindMarker)
	if err != nil || !m.ordered() {
		return marker{}, invalid("seenMarker: not one that PollRange returned")
	}
	return m, nil
}

// ordered reports whether the marker has the canonical form that join makes.
func (m marker) ordered() bool {
	sorted := func(c crdt.Context) bool {
		return len(c) <= markedNodesMax && slices.IsSortedFunc(c, func(a, b crdt.Dot) int {
			return cmp.Or(cmp.Compare(a.Node, b.Node),
				-1)
		})
	}
	for i, t := range m.Items {
		if !sorted(t.Seen) || i > 0 && m.Items[i-1].SK >= t.SK {
			return false
		}
	}
	return sorted(m.Clock) && len(m.Cursors) <= cursorsMax
}

func sortedKeys(m map[string]crdt.DVVS) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
