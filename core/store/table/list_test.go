package table

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/testtier"
)

// mark is the row of these tests: the greatest stamp wins, of equal ones the dead one.
type mark struct {
	Stamp uint64 `cbor:"1,keyasint"`
	Dead  bool   `cbor:"2,keyasint,omitempty"`
	Pad   []byte `cbor:"3,keyasint,omitempty"` // not listed
}

func (m mark) Join(o mark) mark {
	if o.Stamp > m.Stamp || (o.Stamp == m.Stamp && o.Dead) {
		return o
	}
	return m
}

var kindMark = codec.Register(0xf1, 1, "mark")

// storedRow is the encoding of a stored row on which the replica has no memory of votes.
type storedRow struct {
	Row []byte `cbor:"1,keyasint"`
}

var markPK = []byte("p")

func markDef() replica.TableDef[mark] {
	return replica.TableDef[mark]{
		ID:    200,
		Name:  "mark",
		Kind:  kindMark,
		PKLen: 1,
		Join:  mark.Join,
		ListHooks: replica.ListHooks[mark]{
			Live: func(m mark) bool { return !m.Dead },
			Summary: func(dst, row []byte) ([]byte, bool, error) {
				var m mark
				if err := codec.Unmarshal(row, &m); err != nil {
					return dst, false, err
				}
				m.Pad = nil
				row, err := codec.Marshal(m)
				return append(dst, row...), !m.Dead, err
			},
		},
		SpaceHooks: replica.SpaceHooks[mark]{Data: func(m mark) bool { return m.Pad != nil }},
	}
}

// marks are the rows of a replica, by sort key.
type marks map[string]mark

func (m marks) keys() []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

// join merges replicas naively.
func join(replicas []marks) marks {
	all := marks{}
	for _, r := range replicas {
		for k, v := range r {
			if have, ok := all[k]; ok {
				v = have.Join(v)
			}
			all[k] = v
		}
	}
	return all
}

// fixedStore is a kv.Store of fixed rows.
type fixedStore struct {
	kv.Store
	keys, values [][]byte
}

func (s *fixedStore) View(f func(kv.Reader) error) error { return f(heapReader{h: s}) }

type heapReader struct {
	kv.Reader
	h *fixedStore
}

func (r heapReader) Ascend(start, end []byte, f func(k, v []byte) bool) {
	i, _ := slices.BinarySearchFunc(r.h.keys, start, bytes.Compare)
	for ; i < len(r.h.keys) && (end == nil || bytes.Compare(r.h.keys[i], end) < 0); i++ {
		if !f(r.h.keys[i], r.h.values[i]) {
			return
		}
	}
}

func (m marks) store(t testing.TB, tab replica.Table[mark]) *fixedStore {
	h := &fixedStore{}
	prefix := layout.PrefixOf(markPK)
	for _, k := range m.keys() {
		row, err := codec.Marshal(m[k])
		if err != nil {
			t.Fatal(err)
		}
		stored, err := codec.Seal(kindMark, 1, storedRow{row})
		if err != nil {
			t.Fatal(err)
		}
		h.keys = append(h.keys, rowkey.Append(nil, prefix, byte(tab.ID()), markPK, []byte(k)))
		h.values = append(h.values, stored)
	}
	return h
}

// listOnePage lists one page from stores. pick names those that answer a round. With hasty, answers may stop long
// before they have to, and the page may be truncated after any round.
func listOnePage(t testing.TB, tab replica.Table[mark], stores []*fixedStore, l *listMerger,
	max pageLimits, pick func() []int,
	hasty *rand.Rand) ListResult[mark] {
	t.Helper()
	for asks := l.nextQueries(); asks != nil; asks = l.nextQueries() {
		if l.rounds > 10_000 {
			t.Fatal("no end of rounds")
		}
		var answers [][]replicaPage
		for _, i := range pick() {
			req := &pageRequest{Table: tab.ID(), PK: markPK, All: l.all, Queries: slices.Clone(asks)}
			if hasty != nil {
				max.bytes = choose(hasty, 1, 40, 1<<20)
				for j := range req.Queries {
					req.Queries[j].LiveLimit = choose(hasty, 1, 2, req.Queries[j].LiveLimit)
					req.Queries[j].DeadLimit = choose(hasty, 1, 2, req.Queries[j].DeadLimit)
				}
			}
			resp, err := scanLocalPage(context.Background(), stores[i].View, tab.Schema(), req, max)
			if err != nil {
				t.Fatal(err)
			}
			got, err := resp.unpackAnswers(asks)
			if err != nil {
				t.Fatal(err)
			}
			answers = append(answers, got)
		}
		if err := l.mergeAnswers(answers); err != nil {
			t.Fatal(err)
		}
		if hasty != nil && !l.done && hasty.IntN(3) == 0 {
			l.truncate()
		}
	}
	page, err := decodePage(l, tab.Decode)
	if err != nil {
		t.Fatal(err)
	}
	return page
}

// listNaively lists everything at once from the join of all replicas.
func listNaively(m marks, q ListRequest, def replica.TableDef[mark]) (items []string) {
	for _, k := range m.keys() {
		start, ok := q.From.startKey()
		above := q.End != nil && k >= string(q.End)
		if !ok || k < string(start) || above || !strings.HasPrefix(k, string(q.Prefix)) {
			continue
		}
		if m[k].Dead || (def.Skip != nil && def.Skip([]byte(k)) != nil) {
			continue
		}
		foldable := k
		if def.Foldable != nil {
			foldable = k[:def.Foldable([]byte(k))]
		}
		item := fmt.Sprint(k, "=", m[k].Stamp)
		if len(foldable) >= len(q.Prefix) && len(q.Delimiter) > 0 {
			before, _, found := strings.Cut(foldable[len(q.Prefix):], string(q.Delimiter))
			if found {
				item = string(q.Prefix) + before + string(q.Delimiter) + "*"
			}
		}
		if len(items) == 0 || items[len(items)-1] != item {
			items = append(items, item)
		}
	}
	return items
}

func formatPage(page ListResult[mark]) (items []string) {
	for _, it := range page.Items {
		if it.Prefix {
			items = append(items, string(it.Sort)+"*")
		} else {
			items = append(items, fmt.Sprint(string(it.Sort), "=", it.Value.Stamp))
		}
	}
	return items
}

// listingCase is a random case.
type listingCase struct {
	def      replica.TableDef[mark]
	tab      replica.Table[mark]
	replicas []marks
	q        ListRequest
	dead     int // ScanLimits.RunRows
	max      pageLimits
	hasty    *rand.Rand
}

func randomKey(r *rand.Rand) string {
	b := make([]byte, 1+r.IntN(5))
	for i := range b {
		b[i] = "ab/ab/ab/\x00\xff"[r.IntN(11)]
	}
	return choose(r, "", "", "a/") + string(b)
}

func choose[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

func randomWorld(r *rand.Rand, replicas int) *listingCase {
	def := markDef()
	if r.IntN(4) == 0 {
		// A key ends at its first 0xff, and rows with two of them belong to others.
		def.Foldable = func(k []byte) int {
			if i := bytes.IndexByte(k, 0xff); i >= 0 {
				return i
			}
			return len(k)
		}
		def.Skip = func(k []byte) []byte {
			if i := bytes.IndexByte(k, 0xff); i >= 0 && bytes.Count(k, []byte{0xff}) > 1 && k[i+1] == 0xff {
				return append(bytes.Clone(k[:i+2]), 0xff, 0xff, 0xff, 0xff, 0xff)
			}
			return nil
		}
	}
	w := &listingCase{def: def, tab: replica.Register(&replica.Registry{}, def), dead: choose(r, 1, 2, 3, 5, 1000)}
	w.max = pageLimits{bytes: choose(r, 1, 30, 100, 1<<20), rowsPerTx: choose(r, 1, 2, 5, 1000)}
	w.q = ListRequest{
		PK:        markPK,
		Max:       choose(r, 1, 2, 3, 5, 1000),
		Prefix:    []byte(choose(r, "", "", "a", "a/", "/", "b\xff")),
		Delimiter: []byte(choose(r, "", "/", "/", "/", "b", "//", "a/")),
	}
	if r.IntN(4) == 0 {
		w.q.End = []byte(randomKey(r))
	}
	switch r.IntN(6) {
	case 0:
		w.q.From = AfterKey([]byte(randomKey(r)))
	case 1:
		w.q.From = AfterPrefix([]byte(randomKey(r)))
	}
	w.replicas = make([]marks, replicas)
	for i := range w.replicas {
		w.replicas[i] = marks{}
	}
	if r.IntN(2) == 0 {
		w.hasty = r
	}
	return w
}

// pages lists page after page and returns all items and the rounds of each page.
func (c *listingCase) pages(t testing.TB, pick func() []int) (items []string, rounds []int) {
	t.Helper()
	var stores []*fixedStore
	for _, m := range c.replicas {
		stores = append(stores, m.store(t, c.tab))
	}
	q := c.q
	for {
		l := newListMerger(c.tab.Schema(), q, false, c.dead)
		page := listOnePage(t, c.tab, stores, l, c.max, pick, c.hasty)
		got := formatPage(page)
		if len(got) > c.q.Max || (page.More && len(got) < c.q.Max && c.hasty == nil) {
			t.Fatalf("page of %d items, max %d, more %v", len(got), c.q.Max, page.More)
		}
		items, rounds = append(items, got...), append(rounds, page.Rounds)
		if len(rounds) > 10_000 {
			t.Fatal("no end of pages")
		}
		if !page.More {
			return items, rounds
		}
		from, err := ParseListPosition(page.Next.Encode())
		if err != nil {
			t.Fatal(err)
		}
		before, _ := q.From.startKey()
		if after, ok := from.startKey(); ok && bytes.Compare(after, before) <= 0 {
			t.Fatalf("the position moved from %q to %q", before, after)
		}
		q.From = from
	}
}

func (c *listingCase) describe() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%+v dead %d limits %+v\n", c.q, c.dead, c.max)
	for i, m := range c.replicas {
		fmt.Fprintf(&b, "replica %d:", i)
		for _, k := range m.keys() {
			fmt.Fprintf(&b, " %q=%d", k, m[k].Stamp)
			if m[k].Dead {
				b.WriteString("✝")
			}
		}
		b.WriteByte('\n')
	}
	return b.String()
}

func pickAllReplicas(n int) func() []int {
	var ids []int
	for i := range n {
		ids = append(ids, i)
	}
	return func() []int { return ids }
}

// For arbitrarily diverged replicas, the concatenated pages equal the folded listing of the joined rows.
func TestListingIsTheFoldOfTheJoin(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(10_000) {
		r := rand.New(rand.NewPCG(seed, 1))
		w := randomWorld(r, 1+r.IntN(3))
		for range r.IntN(25) {
			k := randomKey(r)
			for i := range w.replicas {
				if r.IntN(4) > 0 {
					w.replicas[i][k] = mark{Stamp: 1 + r.Uint64N(3), Dead: r.IntN(2) == 0, Pad: []byte("pad")}
				}
			}
		}
		want := listNaively(join(w.replicas), w.q, w.def)
		got, _ := w.pages(t, pickAllReplicas(len(w.replicas)))
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d: got %q\nwant %q\n%s", seed, got, want, w.describe())
		}
	}
}

// Few rows of each group are live in the join, but many are live on individual replicas.
func TestListingOfDivergentReplicas(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(1_500) {
		r := rand.New(rand.NewPCG(seed, 5))
		w := randomWorld(r, 2+r.IntN(2))
		w.q = ListRequest{Delimiter: []byte("/"), Max: 1 + r.IntN(5)}
		for i := range 60 {
			k := fmt.Sprintf("%c/%02d", 'a'+byte(i/12), i%12)
			for _, m := range w.replicas {
				switch r.IntN(4) {
				case 0:
					m[k] = mark{Stamp: 1}
				case 1, 2:
					m[k] = mark{Stamp: 2, Dead: r.IntN(100) > 0}
				}
			}
			w.replicas[r.IntN(len(w.replicas))][k] = mark{Stamp: 2, Dead: r.IntN(100) > 0}
		}
		want := listNaively(join(w.replicas), w.q, w.def)
		got, _ := w.pages(t, pickAllReplicas(len(w.replicas)))
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d: got %q\nwant %q\n%s", seed, got, want, w.describe())
		}
	}
}

// Each row's newest state is on two of three replicas. No row is missed, whichever two replicas answer a
// round.
func TestAnyReadQuorumListsAcknowledgedRows(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(10_000) {
		r := rand.New(rand.NewPCG(seed, 2))
		w := randomWorld(r, 3)
		for range r.IntN(25) {
			k := randomKey(r)
			if _, ok := join(w.replicas)[k]; ok {
				continue
			}
			v := mark{Stamp: 3, Dead: r.IntN(2) == 0}
			late := r.IntN(4)
			for i := range w.replicas {
				if i != late {
					w.replicas[i][k] = v
				} else if r.IntN(3) > 0 {
					w.replicas[i][k] = mark{Stamp: 1 + r.Uint64N(2), Dead: r.IntN(2) == 0}
				}
			}
		}
		want := listNaively(join(w.replicas), w.q, w.def)
		got, _ := w.pages(t, func() []int { return r.Perm(3)[:2] })
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d: got %q\nwant %q\n%s", seed, got, want, w.describe())
		}
	}
}

// On converged replicas every page costs one round, for any prefix and delimiter, unless dead rows exceed the
// limit.
func TestConvergedReplicasListInOneRound(t *testing.T) {
	for seed := range uint64(5_000) {
		r := rand.New(rand.NewPCG(seed, 3))
		w := randomWorld(r, 2)
		w.dead = 1000
		w.max.bytes = 1 << 20
		w.hasty = nil
		for range r.IntN(40) {
			w.replicas[0][randomKey(r)] = mark{Stamp: 1, Dead: r.IntN(2) == 0}
		}
		w.replicas[1] = w.replicas[0]
		if _, rounds := w.pages(t, pickAllReplicas(2)); slices.Max(rounds) > 1 {
			t.Fatalf("seed %d: rounds %v\n%s", seed, rounds, w.describe())
		}
	}
}

// Each replica has a live row in a/ that is deleted at the other. One more round resolves the group.
func TestGroupWithConflictingLiveRows(t *testing.T) {
	w := &listingCase{
		def:  markDef(),
		tab:  replica.Register(&replica.Registry{}, markDef()),
		dead: 100,
		max:  pageLimits{1 << 20, 1000},
		q:    ListRequest{Delimiter: []byte("/"), Max: 10},
	}
	w.replicas = []marks{
		{"a/1": {Stamp: 1}, "a/2": {Stamp: 5, Dead: true}, "b/1": {Stamp: 1}, "c": {Stamp: 1}},
		{"a/1": {Stamp: 3, Dead: true}, "a/2": {Stamp: 2}, "b/1": {Stamp: 1}, "c": {Stamp: 1}},
	}
	got, rounds := w.pages(t, pickAllReplicas(2))
	if want := []string{"b/*", "c=1"}; !slices.Equal(got, want) || !slices.Equal(rounds, []int{2}) {
		t.Fatalf("got %q in rounds %v, want %q in 2", got, rounds, want)
	}
	w.replicas[0]["a/3"] = mark{Stamp: 1}
	w.replicas[1]["a/3"] = mark{Stamp: 1}
	got, rounds = w.pages(t, pickAllReplicas(2))
	if want := []string{"a/*", "b/*", "c=1"}; !slices.Equal(got, want) || rounds[0] > 3 {
		t.Fatalf("got %q in rounds %v, want %q in 3 at most", got, rounds, want)
	}
	if len(rounds) != 1 {
		t.Fatalf("%d pages", len(rounds))
	}
}

// A page has more unresolved groups than fit into one request.
func TestManyUnresolvedGroups(t *testing.T) {
	const groups = 2*pageQueriesMax + 50
	w := &listingCase{
		def:      markDef(),
		tab:      replica.Register(&replica.Registry{}, markDef()),
		dead:     runRowsDefault,
		max:      pageLimits{1 << 20, 1000},
		q:        ListRequest{Delimiter: []byte("/"), Max: 1000},
		replicas: []marks{{}, {}},
	}
	for i := range groups {
		g := fmt.Sprintf("%04d/", i)
		w.replicas[0][g+"1"], w.replicas[1][g+"1"] = mark{Stamp: 1}, mark{Stamp: 2, Dead: true}
		for _, r := range w.replicas {
			r[g+"2"] = mark{Stamp: 1, Dead: i%2 == 0}
		}
	}
	want := listNaively(join(w.replicas), w.q, w.def)
	got, rounds := w.pages(t, pickAllReplicas(2))
	if !slices.Equal(got, want) || len(rounds) > 1 || rounds[0] > 6 {
		t.Fatalf("%d items in rounds %v, want %d in one page of 6", len(got), rounds, len(want))
	}
}

// Thousands of dead rows are covered in rounds of increasing size, and the page still has an item.
func TestListingPastManyTombstones(t *testing.T) {
	w := &listingCase{
		def:      markDef(),
		tab:      replica.Register(&replica.Registry{}, markDef()),
		dead:     runRowsDefault,
		max:      pageLimits{pageBytesMax, pageRowsPerTx},
		q:        ListRequest{Max: 10},
		replicas: []marks{{}, {}},
	}
	for i := range 25_000 {
		w.replicas[0][fmt.Sprintf("%05d", i)] = mark{Stamp: 1, Dead: true}
	}
	w.replicas[0]["x"] = mark{Stamp: 7}
	w.replicas[1] = w.replicas[0]
	got, rounds := w.pages(t, pickAllReplicas(2))
	if !slices.Equal(got, []string{"x=7"}) || rounds[0] != 3 {
		t.Fatalf("got %q in rounds %v, want x in 3: 2,000 rows, 8,000, 32,000", got, rounds)
	}
}

// A replica that missed thousands of deletions costs rounds in proportion to their bytes, however small the page.
func TestListingPastMissedDeletions(t *testing.T) {
	w := &listingCase{
		def:      markDef(),
		tab:      replica.Register(&replica.Registry{}, markDef()),
		dead:     runRowsDefault,
		max:      pageLimits{pageBytesMax, pageRowsPerTx},
		replicas: []marks{{"x": {Stamp: 7}}, {}},
	}
	for i := range 4000 {
		k := fmt.Sprintf("a/%04d", i)
		w.replicas[0][k], w.replicas[1][k] = mark{Stamp: 2, Dead: true}, mark{Stamp: 1}
	}
	for _, delimiter := range []string{"", "/"} {
		w.q = ListRequest{Max: 1, Delimiter: []byte(delimiter)}
		if got, rounds := w.pages(t, pickAllReplicas(2)); !slices.Equal(got, []string{"x=7"}) || rounds[0] > 15 {
			t.Errorf("delimiter %q: got %q in rounds %v, want x in at most 15", delimiter, got, rounds)
		}
	}
}

// A scan returns every row, including dead rows, and reports the diverged keys.
func TestScanShowsAll(t *testing.T) {
	tab := replica.Register(&replica.Registry{}, markDef())
	a := marks{"x": {Stamp: 1}, "y": {Stamp: 2, Dead: true}, "z": {Stamp: 1}}
	b := marks{"x": {Stamp: 1}, "y": {Stamp: 1}}
	stores := []*fixedStore{a.store(t, tab), b.store(t, tab)}
	l := newListMerger(tab.Schema(), ListRequest{End: []byte("zz")}, true, runRowsDefault)
	page := listOnePage(t, tab, stores, l, pageLimits{1 << 20, 1000}, pickAllReplicas(2), nil)
	if got, want := formatPage(page), []string{"x=1", "y=2", "z=1"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if d := page.Diverged; len(d) != 2 || string(d[0].Sort) != "y" || string(d[1].Sort) != "z" {
		t.Errorf("diverged %q, want y and z", d)
	}
}
