package mail

import (
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"granary/sim/testtier"
)

// edges are UIDs at the ends of several pages, and of all UIDs.
var edges = []UID{1, 2, uidsPerPage - 1, uidsPerPage, uidsPerPage + 1, 2*uidsPerPage - 1, 2 * uidsPerPage,
	5*uidsPerPage + 7,
	9 * uidsPerPage, math.MaxUint32 - 1, math.MaxUint32}

func byUID(messages map[UID]Message) []Message {
	list := slices.Collect(maps.Values(messages))
	sortByUID(list)
	return list
}

func mustEqual(t *rapid.T, what string, want, got any) {
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(View{}, MessageList{}, messagePage{}, Message{}),
		cmpopts.EquateEmpty()); diff != "" {
		t.Fatalf("%s: -want +got:\n%s", what, diff)
	}
}

// TestListAgreesWithAMap compares a MessageList with a map after random changes, and checks that earlier
// lists are unmodified.
func TestListAgreesWithAMap(t *testing.T) {
	testtier.SkipSlow(t)
	rapid.Check(t, func(t *rapid.T) {
		list := MessageList{}
		model := map[UID]Message{}
		edge := rapid.SampledFrom(edges)
		for range 6 {
			var ranges []UIDRange
			added := map[UID]Message{}
			for _, uid := range rapid.SliceOfN(edge, 0, 4).Draw(t, "added") {
				flags := rapid.SampledFrom([]Flags{"", Seen}).Draw(t, "flags")
				added[uid] = Message{UID: uid, Size: 3, Flags: flags}
				ranges = append(ranges, UIDRange{First: uid, Last: uid})
			}
			if r := (UIDRange{First: edge.Draw(t, "first"), Last: edge.Draw(t, "last")}); r.First <= r.Last {
				ranges = append(ranges, r)
			}
			uids := UnionRanges(ranges)
			old := list
			oldModel := maps.Clone(model)
			outside := func(m Message) bool { return !uids.Has(m.UID) }
			mustEqual(t, "pick", slices.DeleteFunc(byUID(model), outside), list.copyMessages(uids))
			maps.DeleteFunc(model, func(uid UID, _ Message) bool { return uids.Has(uid) })
			maps.Copy(model, added)
			list = list.Replace(uids, byUID(added))
			checkList(t, list, byUID(model))
			checkList(t, old, byUID(oldModel))
			mustEqual(t, "Diff", differences(oldModel, model), slices.Collect(old.Diff(list)))
		}
	})
}

func checkList(t *rapid.T, l MessageList, want []Message) {
	mustEqual(t, "pages", NewMessageList(want), l)
	for _, p := range l.pages {
		mustEqual(t, "a page wastes memory", false, cap(p.messages) > 2*len(p.messages)+1)
	}
	mustEqual(t, "Slice", want, l.Slice())
	mustEqual(t, "Len", len(want), l.Len())
	for i, m := range l.All() {
		mustEqual(t, "All and At", []Message{want[i], want[i]}, []Message{*m, *l.At(i)})
	}
	for _, uid := range edges {
		below := len(slices.DeleteFunc(slices.Clone(want), func(m Message) bool { return m.UID >= uid }))
		i, found := l.Find(uid)
		mustEqual(t, "Find", []any{below, below < len(want) && want[below].UID == uid}, []any{i, found})
	}
}

func differences(old, now map[UID]Message) (list []MessageDiff) {
	index := 0
	for _, uid := range edges {
		d := MessageDiff{Index: index}
		if m, ok := now[uid]; ok {
			d.New = &m
		}
		if m, ok := old[uid]; ok {
			d.Old, index = &m, index+1
		}
		if old[uid] != now[uid] {
			list = append(list, d)
		}
	}
	return list
}

// TestChangeCopiesOnlyItsPages checks that a flag change, an expunge and an append each copy one page.
func TestChangeCopiesOnlyItsPages(t *testing.T) {
	before := large().view
	v := logTail{
		{Stamp: 1<<50 + 1, record: logRecord{Changed: UIDSet{{First: 7, Last: 7}}, Op: ReplaceFlags, Flags: "work"}},
		{Stamp: 1<<50 + 2, record: logRecord{Expunged: UIDSet{{First: 5000, Last: 5000}}}},
		{Stamp: 1<<50 + 3, First: 100_001, last: 100_001, record: logRecord{Entries: []messageEntry{{Size: 1}}}},
	}.applyTo(before)
	copied := 0
	for i, p := range v.Messages.pages {
		if &p.messages[0] != &before.Messages.pages[i].messages[0] {
			copied++
		}
	}
	got := []any{copied, v.Messages.Len(), v.Unseen, v.Bytes, v.Keywords}
	if diff := cmp.Diff([]any{3, 100_000, 2, int64(99_999<<14 + 1), []string{"work"}}, got); diff != "" {
		t.Error(diff)
	}
}
