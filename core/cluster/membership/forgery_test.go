package membership

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/zeebo/blake3"

	"granary/core/cluster/membership/internal/timekeeping"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/record"
	"granary/core/rt"
	simnet "granary/sim/net"
)

// forger changes one field of an encoded message after the other. It finds the fields by reflection, so that
// a new field is forged too.
type forger struct {
	stamp uint64 // wins over all others, and is as late as an honest one may be
	at    int    // the field to forge
	lie   int    // which lie to tell
	next  int    // number of the next field
	name  string // of the forged field; empty if there is no such field or lie
}

// forge returns a message of type t with one forged field.
func (f *forger) forge(t *testing.T, of reflect.Type, raw []byte) []byte {
	t.Helper()
	var tree any
	if err := cbor.Unmarshal(raw, &tree); err != nil {
		t.Fatal(err)
	}
	f.next, f.name = 0, ""
	tree = f.walk(t, of, tree, of.Name())
	forged, err := codec.Marshal(tree)
	if err != nil {
		t.Fatal(err)
	}
	return forged
}

func (f *forger) walk(t *testing.T, of reflect.Type, node any, path string) any {
	switch get, isMap := of.MethodByName("Get"); {
	case of.Kind() == reflect.Pointer:
		return f.walk(t, of.Elem(), node, path)
	case isMap && strings.HasPrefix(of.Name(), "Map["): // an array of [key, value]
		pairs, _ := node.([]any)
		for i, pair := range pairs {
			p := pair.([]any)
			p[1] = f.walk(t, get.Type.Out(0), p[1], fmt.Sprintf("%s[%d]", path, i))
		}
		return pairs
	case of == reflect.TypeFor[layout.Table](), of == reflect.TypeFor[cbor.RawMessage]():
		return f.leaf(t, reflect.TypeFor[[]byte](), node, path)
	case of.Kind() == reflect.Struct:
		return f.fields(t, of, node, path)
	case of.Kind() == reflect.Slice && of.Elem().Kind() != reflect.Uint8:
		list, _ := node.([]any)
		if len(list) == 0 {
			list = []any{nil}
		}
		before := f.name
		if list[0] = f.walk(t, of.Elem(), list[0], path+"[0]"); node == nil && f.name == before {
			return nil // the list stays absent
		}
		return list
	}
	return f.leaf(t, of, node, path)
}

func (f *forger) fields(t *testing.T, of reflect.Type, node any, path string) any {
	m, _ := node.(map[any]any)
	if m == nil {
		m = map[any]any{}
	}
	before := f.name
	for i := range of.NumField() {
		field := of.Field(i)
		key, err := strconv.ParseUint(strings.Split(field.Tag.Get("cbor"), ",")[0], 10, 64)
		if field.Anonymous && err != nil { // its fields are those of the message
			m = f.fields(t, field.Type, m, path).(map[any]any)
			continue
		}
		if err != nil {
			t.Fatalf("%s.%s has no number", path, field.Name)
		}
		v := f.walk(t, field.Type, m[key], path+"."+field.Name)
		if v != nil {
			m[key] = v
		}
	}
	if strings.HasPrefix(of.Name(), "LWW[") && f.name != before && !strings.HasSuffix(f.name, ".Stamp") {
		m[uint64(1)] = f.stamp // else the lie would lose
	}
	if node == nil && f.name == before {
		return nil
	}
	return m
}

// leaf returns the value of a field, forged if it is its turn.
func (f *forger) leaf(t *testing.T, of reflect.Type, v any, path string) any {
	f.next++
	if f.next-1 != f.at {
		return v
	}
	var lies []any
	switch of.Kind() {
	case reflect.Bool:
		lies = []any{true, false}
	case reflect.String:
		lies = []any{"forged", "", strings.Repeat("x", 100_000)}
	case reflect.Uint8:
		lies = []any{uint64(math.MaxUint8), uint64(0)}
	case reflect.Uint16:
		lies = []any{uint64(math.MaxUint16), uint64(0)}
	case reflect.Uint32:
		lies = []any{uint64(math.MaxUint32), uint64(0)}
	case reflect.Uint64:
		was, _ := v.(uint64)
		lies = []any{uint64(math.MaxUint64), uint64(math.MaxInt64), was + 1, uint64(0), f.stamp}
	case reflect.Int, reflect.Int64:
		was, _ := v.(uint64)
		lies = []any{uint64(math.MaxInt64), int64(math.MinInt64), was + 1, uint64(0)}
	case reflect.Array, reflect.Slice:
		was, _ := v.([]byte)
		n := max(len(was), 1)
		if of.Kind() == reflect.Array {
			n = of.Len()
		}
		lies = []any{bytes.Repeat([]byte{7}, n), make([]byte, n)}
		if of.Kind() == reflect.Slice {
			lies = append(lies, bytes.Repeat([]byte{7}, 100_000))
		}
	default:
		t.Fatalf("%s: no lie for a %v", path, of)
	}
	if f.lie >= len(lies) {
		return v
	}
	f.name = path
	return lies[f.lie]
}

// each calls tell with every lie about a message, and check after those about each field.
func (f *forger) each(t *testing.T, of reflect.Type, raw func() []byte, tell func([]byte), check func(string)) {
	t.Helper()
	for f.at = 0; ; f.at++ {
		field := ""
		for f.lie = 0; ; f.lie++ {
			forged := f.forge(t, of, raw())
			if f.name == "" {
				break
			}
			field = f.name
			tell(forged)
		}
		if field == "" {
			return
		}
		check(field)
	}
}

// lied is a cluster of four storage nodes, the last of which lies.
type lied struct {
	*testCluster
	liar   *machine
	honest []*machine
	layout layout.Hash
	size   int // of the document
	turn   uint64
}

func newLied(t *testing.T, seed uint64) *lied {
	w := newTestCluster(t, seed, 4)
	w.rolledBack = func(why error) { t.Errorf("a lie has a store given up: %v", why) }
	w.form(3)
	w.join(w.machines[3], w.machines[3].role())
	w.must(w.machines[0], func(ctx context.Context, c *Cluster) error {
		_, err := c.LayoutChanger().ApplyStaged(ctx)
		return err
	})
	w.within(time.Minute, func() bool { return w.agree(4) })
	w.run(10 * time.Second)
	doc, cache := w.machines[0].c.docs.snapshot()
	return &lied{
		testCluster: w,
		liar:        w.machines[3],
		honest:      w.machines[:3],
		layout:      doc.Layout.Hash(),
		size:        len(cache.raw),
	}
}

func (l *lied) now() hlc.Stamp {
	return hlc.At(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Add(l.s.Now()))
}

// check reports what a lie has changed at the honest nodes, and whether their operators can still change
// something.
func (l *lied) check(lie string) {
	l.t.Helper()
	first := l.honest[0]
	l.turn++
	role, tolerance := first.role(), int(l.turn%layout.ToleranceMax)
	role.Node, role.Capacity = first.env.Self(), 1<<40+l.turn
	l.must(first, func(ctx context.Context, c *Cluster) error {
		if err := c.LayoutChanger().StageRole(ctx, role); err != nil {
			return err
		}
		return c.LayoutChanger().StageParams(ctx, func(p *layout.Params) { p.Tolerance = tolerance })
	})
	err := l.s.RunUntil(20*time.Second, func() bool {
		for _, m := range l.honest {
			staged := m.c.docs.doc.effectiveStaged()
			wish, _ := staged.Roles.Get(role.Node)
			if wish.Value.Capacity != role.Capacity || staged.Params.Value.Tolerance != tolerance {
				return false
			}
		}
		return true
	})
	if err != nil {
		l.t.Fatalf("%s: operators cannot stage a role any more: %v", lie, err)
	}
	for _, m := range l.honest {
		if fault := l.fault(m); fault != "" {
			l.t.Errorf("%s: %v: %s", lie, m, fault)
		}
	}
}

// fault says what is wrong with what an honest machine believes; empty if nothing is.
func (l *lied) fault(m *machine) string {
	doc, cache := m.c.docs.snapshot()
	switch is := l.s.Now(); {
	case doc.Layout.Hash() != l.layout || doc.Migrating():
		return fmt.Sprintf("layout %d, stable %d", doc.NewestNumber(), doc.Stable)
	case m.c.clock.Last() > l.now().Add(hlc.SkewMax+time.Second):
		return fmt.Sprintf("its clock is %v ahead", m.c.clock.Last().Sub(l.now()))
	case m.c.Clocks().ComplianceTime() > is:
		return fmt.Sprintf("the cluster has run for %v, not %v", is, m.c.Clocks().ComplianceTime())
	case len(cache.raw) > 2*l.size:
		return fmt.Sprintf("the document has grown from %d to %d bytes", l.size, len(cache.raw))
	}
	for _, o := range l.honest {
		is, _ := doc.Members.Get(o.env.Self())
		switch s := is.Progress; {
		case is.Removed || s.Lost:
			return fmt.Sprintf("%v is removed or lost", o)
		case is.Info.Value != o.c.config.Self:
			return fmt.Sprintf("%v is at %q, called %q", o, is.Info.Value.Addr, is.Info.Value.Name)
		case s.Generation != 1 || !bytes.Equal(s.Store, o.store) || s.Synced != doc.NewestNumber():
			return fmt.Sprintf("%v has made progress %+v", o, s)
		}
	}
	g := m.c.guardOf(cache)
	if g.Newest != doc.NewestNumber() || g.Synced != g.Newest || g.Unverified || g.Replacement {
		return fmt.Sprintf("guard %+v", g)
	}
	return ""
}

// end removes the liar, which ends all of it.
func (l *lied) end() {
	l.t.Helper()
	l.must(l.honest[1], func(ctx context.Context, c *Cluster) error {
		r, err := c.Remover().RemoveNow(ctx, l.liar.env.Self())
		if err == nil && r.Delay != nil {
			err = r.Delay
		}
		return err
	})
	l.within(time.Minute, func() bool { return l.agree(3) })
	for _, m := range l.honest {
		if doc := m.c.docs.doc; m.c.AllowsConnection(l.liar.env.Self()) || doc.layoutUsesRemovedNode() {
			l.t.Errorf("%v: the liar is still there", m)
		}
	}
}

// TestLiesInTheDocument has one member gossip a document with every field forged. The others must keep
// working and be able to remove it.
func TestLiesInTheDocument(t *testing.T) {
	w := newLied(t, 61)
	f := &forger{}
	f.each(t, reflect.TypeFor[document](), func() []byte {
		f.stamp = uint64(w.now().Add(hlc.SkewMax / 2))
		return w.honest[0].c.docs.cache.raw
	}, func(forged []byte) {
		w.must(w.liar, func(ctx context.Context, c *Cluster) error {
			for _, m := range w.honest {
				// An error is right too: a malformed document is refused as a whole.
				_, _ = methodGossip.Call(ctx, c.endpoint, m.env.Self(),
					&gossipRequest{Digest: blake3.Sum256(forged), Doc: forged})
			}
			return nil
		})
	}, w.check)
	if f.at < 80 {
		t.Errorf("only %d fields were forged", f.at)
	}
	w.end()
}

// TestLiesInAnswers has one member forge every field of its gossip responses and pings.
func TestLiesInAnswers(t *testing.T) {
	w := newLied(t, 62)
	self := w.liar.env.Self()
	for _, m := range w.machines { // as pings would
		for _, o := range w.machines {
			w.must(m, func(_ context.Context, c *Cluster) error {
				c.RollbackDetector().OnHeartbeat(o.env.Self(), o.c.RollbackDetector().Heartbeat())
				return nil
			})
		}
	}
	f := &forger{}
	for _, m := range w.honest {
		f.each(t, reflect.TypeFor[gossipResponse](), func() []byte {
			f.stamp = uint64(w.now().Add(hlc.SkewMax / 2))
			raw, err := codec.Marshal(gossipResponse{
				Doc:        m.c.docs.cache.raw,
				Wall:       w.now().Time().UnixMilli(),
				Stamp:      w.now(),
				LastHeard:  w.liar.c.rollback.peerStoreRecordOf(m.env.Self()),
				Compliance: w.s.Now(),
			})
			if err != nil {
				t.Fatal(err)
			}
			return raw
		}, func(forged []byte) {
			var resp gossipResponse
			if codec.Unmarshal(forged, &resp) == nil {
				w.must(m, func(ctx context.Context, c *Cluster) error {
					_ = c.gossip.onGossipResponse(ctx, self, &resp, 0)
					return nil
				})
			}
		}, w.check)
		f.each(t, reflect.TypeFor[StoreIncarnation](), func() []byte {
			raw, err := codec.Marshal(w.liar.c.RollbackDetector().Heartbeat())
			if err != nil {
				t.Fatal(err)
			}
			return raw
		}, func(forged []byte) {
			var is StoreIncarnation
			if codec.Unmarshal(forged, &is) == nil {
				w.must(m, func(context.Context, *Cluster) error {
					m.c.RollbackDetector().OnHeartbeat(self, is)
					m.c.Disks().SetDiskState(self, math.MaxUint8)
					return nil
				})
			}
		}, w.check)
	}
	w.end()
}

// TestInventedMembers has one member gossip a thousand invented nodes. The others accept only as many as it
// could have admitted in an hour.
func TestInventedMembers(t *testing.T) {
	w := newLied(t, 64)
	doc := w.honest[0].c.docs.current()
	for i := range 1000 {
		doc.Members = doc.Members.JoinKey(rt.NodeID{1, byte(i), byte(i >> 8)}, memberEntry{
			Info: crdt.LWW[MemberInfo]{Stamp: w.now(), Value: MemberInfo{Addr: "192.0.2.1:3901"}}})
	}
	raw, err := codec.Marshal(doc)
	if err != nil {
		t.Fatal(err)
	}
	to := w.honest[0]
	w.must(w.liar, func(ctx context.Context, c *Cluster) error {
		_, err := methodGossip.Call(ctx, c.endpoint, to.env.Self(),
			&gossipRequest{Digest: blake3.Sum256(raw), Doc: raw})
		return err
	})
	if n := len(to.c.docs.current().memberIDs()) - len(w.machines); n == 0 || n > tokensMax {
		t.Errorf("it believes in %d of them, want 1 to %d", n, tokensMax)
	}
}

// TestStolenNodeRemovesAtMostMinority checks that a stolen node obtains consent to remove at most a minority
// of the others, and cannot use that to prevent its own removal.
func TestStolenNodeRemovesAtMostMinority(t *testing.T) {
	w := newTestCluster(t, 63, 5)
	w.form(5)
	thief, agreed := w.machines[4], 0
	for _, m := range w.machines[:4] { // it may ask for all before it removes any
		err := w.on(thief, func(ctx context.Context, c *Cluster) error {
			_, err := methodConsent.Call(ctx, c.endpoint, w.machines[3].env.Self(),
				c.consents.signedRemovalRequest(m.env.Self()))
			return err
		})
		if err == nil {
			agreed++
		}
	}
	if agreed != 2 {
		t.Errorf("it got consent for %d of 4", agreed)
	}
	for range 2 { // the second time, those that it removed store nothing any more
		for _, m := range w.machines[:4] {
			_ = w.on(thief, func(ctx context.Context, c *Cluster) error {
				_, err := c.Remover().RemoveNow(ctx, m.env.Self())
				return err
			})
		}
		w.run(time.Minute)
	}
	if n := len(w.machines[3].c.docs.current().memberIDs()); n != 3 {
		t.Errorf("%d members are left of 5", n)
	}
	id := simnet.NodeIDOf(thief.id)
	w.must(w.machines[3], func(ctx context.Context, c *Cluster) error {
		_, err := c.Remover().RemoveNow(ctx, id)
		return err
	})
	for _, m := range w.machines[2:4] {
		if m.c.AllowsConnection(id) {
			t.Errorf("%v still admits it", m)
		}
	}
}

// tell has a liar send its document to a machine, with some nodes as removed.
func (tc *testCluster) tell(liar, to *machine, removed ...*machine) {
	doc := liar.c.docs.current()
	for _, m := range removed {
		doc = doc.Join(document{Members: memberMap{}.JoinKey(m.env.Self(), memberEntry{Removed: true})})
	}
	tc.send(liar, to, doc)
}

// send has a liar send a document to a machine.
func (tc *testCluster) send(liar, to *machine, doc document) {
	e := encodeDocument(doc)
	_ = tc.on(liar, func(ctx context.Context, c *Cluster) error {
		_, err := methodGossip.Call(ctx, c.endpoint, to.env.Self(),
			&gossipRequest{Digest: e.digest, Doc: e.raw})
		return err
	})
}

// TestStolenNodeAmongThree covers three nodes, where the stolen node alone is a majority of the uninvolved
// witnesses. A node accepts its claim about at most one other node, and never about itself, so it can still
// remove the stolen node.
func TestStolenNodeAmongThree(t *testing.T) {
	w := newTestCluster(t, 65, 3)
	w.form(3)
	a := w.machines[0]
	b := w.machines[1]
	thief := w.machines[2]
	for range 2 {
		w.tell(thief, b, a)
		w.tell(thief, b, a, b)
		w.run(removalWindow + time.Minute)
	}
	if b.c.docs.doc.isRemoved(b.env.Self()) {
		t.Fatal("a node believes the thief that it is removed itself")
	}
	w.must(b, func(ctx context.Context, c *Cluster) error {
		_, err := c.Remover().RemoveNow(ctx, thief.env.Self())
		return err
	})
}

// TestStolenNodeSplitsRemovalRequests has a stolen node ask each member to remove two different nodes,
// concurrently or in turn and across restarts. In total only a minority is removed.
func TestStolenNodeSplitsRemovalRequests(t *testing.T) {
	for _, how := range []string{"at once", "in turn", "with restarts"} {
		w := newTestCluster(t, 66, 5)
		w.form(5)
		w.run(10 * time.Second)
		honest, thief := w.machines[:4], w.machines[4]
		for i, m := range honest {
			victims := []*machine{honest[(i+1)%4], honest[(i+2)%4]}
			for _, v := range victims {
				thief.env.Go("ask", func() {
					_, _ = methodConsent.Call(thief.env.Background(), thief.c.endpoint, m.env.Self(),
						thief.c.consents.signedRemovalRequest(v.env.Self()))
				})
			}
			if how != "at once" {
				w.run(5 * time.Second)
				w.tell(thief, m, victims...)
			}
			for _, o := range honest {
				if how == "with restarts" {
					o.env.Kill()
					w.boot(o)
					w.run(5 * time.Second)
				}
			}
		}
		w.run(5 * time.Second)
		gone := map[*machine]bool{}
		for _, m := range honest {
			w.tell(thief, m, honest...)
			for _, o := range honest {
				if m.c.docs.doc.isRemoved(o.env.Self()) {
					gone[o] = true
				}
			}
		}
		if len(gone) > 2 || (how != "at once" && len(gone) == 0) {
			t.Errorf("%s: %d of 5 are removed somewhere", how, len(gone))
		}
	}
}

// TestRemovalLimitCountsDepartingNodes checks that nodes dropped from the newest layout count toward the
// removal limit while they still hold data.
func TestRemovalLimitCountsDepartingNodes(t *testing.T) {
	w := newTestCluster(t, 68, 5)
	w.found(3, 0)
	for _, m := range w.machines[1:] {
		w.join(m, m.role())
	}
	apply := func(ctx context.Context, c *Cluster) error { _, err := c.LayoutChanger().ApplyStaged(ctx); return err }
	w.within(time.Minute, func() bool { return w.agree(5) })
	w.must(w.machines[0], apply)
	w.within(time.Minute, func() bool { return w.agree(5) })
	w.stay = true
	thief, removed := w.machines[4], 0
	for _, m := range w.machines[:2] {
		role := m.gateway()
		role.Node = m.env.Self()
		w.must(thief, func(ctx context.Context, c *Cluster) error { return c.LayoutChanger().StageRole(ctx, role) })
	}
	w.must(thief, apply)
	w.run(time.Second)
	for _, m := range w.machines[:4] {
		if w.on(thief, func(ctx context.Context, c *Cluster) error {
			_, err := c.Remover().RemoveNow(ctx, m.env.Self())
			return err
		}) == nil {
			removed++
		}
	}
	if removed == 0 || removed > 2 {
		t.Errorf("it has removed %d of 5", removed)
	}
}

// TestStolenNodeRemovableAfterManyRemovals checks that an operator who has removed many invented members can
// still remove the storage node that invented them.
func TestStolenNodeRemovableAfterManyRemovals(t *testing.T) {
	w := newLied(t, 69)
	w.must(w.honest[1], func(ctx context.Context, c *Cluster) error {
		for i := range tokensMax {
			for _, m := range w.honest {
				if _, err := methodConsent.Call(ctx, c.endpoint, m.env.Self(),
					c.consents.signedRemovalRequest(rt.NodeID{1, byte(i)})); err != nil {
					return err
				}
			}
		}
		return nil
	})
	w.end()
}

// TestCheckRecordKnowsAllRecords checks that CheckRecord or record.Check recognizes every record written by a
// removal or a join token.
func TestCheckRecordKnowsAllRecords(t *testing.T) {
	w := newLied(t, 70)
	w.token(w.honest[0])
	w.end()
	guard := []byte("/migration-guard") // of package migration
	w.honest[0].c.store.View(func(r kv.Reader) error {
		r.Ascend([]byte("\x01cluster/"), []byte("\x01cluster0"), func(key, value []byte) bool {
			known, err := CheckRecord(key, value)
			if !known {
				known, err = record.Check(key, value)
			}
			if err != nil || (!known && !bytes.HasSuffix(key, guard)) {
				t.Errorf("%q: known %v, %v", key, known, err)
			}
			return true
		})
		return nil
	})
}

// TestLongStoreID checks that a member cannot make the document too large to send by signing an overlong
// store ID.
func TestLongStoreID(t *testing.T) {
	w := newLied(t, 67)
	before := w.liar.c.docs.current()
	self, long := w.liar.env.Self(), make([]byte, 100_000)
	after := before.Join(progressDelta(self, before.progressOf(self).WithStore(long)))
	w.send(w.liar, w.honest[0], w.liar.c.signOwnProgress(before, after))
	w.check("a long id of a store")
}

// TestLiesInSeveralFields covers attacks that combine several forged fields and would otherwise stop a node.
func TestLiesInSeveralFields(t *testing.T) {
	w := newLied(t, 71)
	for name, lie := range map[string]func(*document){
		"a next layout of endless partitions": func(d *document) {
			next := *d.Layout
			next.Number, next.Parent = next.Number+1, d.Layout.Hash()
			next.Params = layout.Params{Partitions: 1 << 62}
			made, _ := d.Past.Get(crdt.UintKey(d.NewestNumber()))
			d.Past = d.Past.JoinKey(crdt.UintKey(next.Number), made)
			d.Layout, d.Before = &next, nil
		},
		"members without a word": func(d *document) {
			for i := range 1000 {
				d.Members = d.Members.JoinKey(rt.NodeID{1, byte(i), byte(i >> 8)}, memberEntry{})
			}
		},
		"a removal with a long zone": func(d *document) {
			d.Staged.Roles = d.Staged.Roles.JoinKey(w.liar.env.Self(), crdt.LWW[layout.StagedRole]{
				Stamp: w.now(),
				Value: layout.StagedRole{Remove: true, Zone: layout.ZoneName(strings.Repeat("x", 100_000))},
			})
		},
	} {
		doc := w.liar.c.docs.current()
		lie(&doc)
		w.send(w.liar, w.honest[0], doc)
		w.check(name)
	}
	w.end()
}

// TestRestartAfterConsent restarts a node while the requester waits for an unresponsive one. Both must learn
// of the removal.
func TestRestartAfterConsent(t *testing.T) {
	w := newLied(t, 72)
	asker := w.honest[0]
	restarting := w.honest[1]
	silent := w.honest[2]
	if err := w.net.Model().Isolate(silent.name); err != nil {
		t.Fatal(err)
	}
	asker.env.Go("remove", func() {
		if _, err := asker.c.Remover().RemoveNow(asker.env.Background(), w.liar.env.Self()); err != nil {
			t.Error(err)
		}
	})
	w.run(compareTimeout + time.Second)
	restarting.env.Kill()
	w.boot(restarting)
	w.run(10 * time.Second)
	w.net.Model().ClearFaults()
	w.within(time.Minute, func() bool {
		return !restarting.c.AllowsConnection(w.liar.env.Self()) && !silent.c.AllowsConnection(w.liar.env.Self())
	})
}

// TestRemovalReportsClockSkew checks that a removal that fails because of clock skew reports the skew, not
// missing nodes.
func TestRemovalReportsClockSkew(t *testing.T) {
	w := newTestCluster(t, 73, 3)
	w.form(3)
	w.machines[2].env.Kill()
	w.run(2 * timekeeping.ReadingMaxAge)
	w.machines[1].env.SetWallOffset(2 * requestSkew)
	err := w.on(w.machines[0], func(ctx context.Context, c *Cluster) error {
		_, err := c.Remover().RemoveNow(ctx, w.machines[2].env.Self())
		return err
	})
	if !errors.Is(err, ErrSkew) {
		t.Error(err)
	}
}

// TestStolenNodeCannotBlockItsRemoval checks that a stolen node that continually requests consent can still
// be removed.
func TestStolenNodeCannotBlockItsRemoval(t *testing.T) {
	w := newTestCluster(t, 64, 5)
	w.form(5)
	thief := w.machines[4]
	id := simnet.NodeIDOf(thief.id)
	for _, m := range w.machines[:4] {
		thief.env.Go("ask", func() {
			for thief.env.Sleep(thief.env.Background(), time.Millisecond) == nil {
				_, _ = methodConsent.Call(thief.env.Background(), thief.c.endpoint, m.env.Self(),
					thief.c.consents.signedRemovalRequest(id))
			}
		})
	}
	w.run(time.Second)
	w.must(w.machines[0], func(ctx context.Context, c *Cluster) error {
		_, err := c.Remover().RemoveNow(ctx, id)
		return err
	})
	w.run(10 * time.Second)
	for _, m := range w.machines[:4] {
		if m.c.AllowsConnection(id) {
			t.Errorf("%v still admits it", m)
		}
	}
}
