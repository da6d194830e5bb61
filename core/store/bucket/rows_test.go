package bucket

import (
	"errors"
	"flag"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/crdt"
	"granary/core/lib/crdt/crdttest"
	"granary/core/lib/hlc"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/identity"
)

// init asks for more random cases than rapid's default; -rapid.checks on the command line still wins.
func init() {
	if err := flag.Set("rapid.checks", "500"); err != nil {
		panic(err)
	}
}

func drawStamp(t *rapid.T) hlc.Stamp { return hlc.Stamp(rapid.IntRange(1, 4).Draw(t, "stamp")) }

func drawBucketRow(t *rapid.T) (row bucketRow) {
	if rapid.Bool().Draw(t, "written") {
		row.Incarnation = crdt.LWW[bucketIncarnation]{Stamp: drawStamp(t)}
		if rapid.Bool().Draw(t, "live") {
			id := BucketID{1, 2, 3}
			row.Incarnation.Value = bucketIncarnation{
				Live:  true,
				ID:    id[:],
				Owner: identity.KeyID(rapid.SampledFrom([]string{"a", "b"}).Draw(t, "owner")),
			}
			row.Incarnation.Value.PlaceBytes = rapid.Int64Range(0, 1).Draw(t, "place")
		}
	}
	for range rapid.IntRange(0, 3).Draw(t, "grants") {
		key := identity.KeyID(rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "key"))
		row.Grants = row.Grants.JoinKey(key, grantEntry{
			Stamp:   drawStamp(t),
			KeyBorn: drawStamp(t),
			Value:   uint8(rapid.IntRange(0, 7).Draw(t, "bits")),
			KeyEnd:  uint64(drawStamp(t)),
		})
	}
	if rapid.Bool().Draw(t, "rules") {
		row.CORS = crdt.LWW[cors.Rules]{Stamp: drawStamp(t)}
		for range rapid.IntRange(0, 2).Draw(t, "rules") {
			origin := rapid.SampledFrom([]string{"*", "https://a"}).Draw(t, "origin")
			row.CORS.Value = append(row.CORS.Value, cors.Rule{Origins: []string{origin}})
		}
	}
	if rapid.Bool().Draw(t, "site") {
		row.Website = crdt.LWW[*website.Config]{Stamp: drawStamp(t)}
		if index := rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "index"); index != "" {
			row.Website.Value = &website.Config{Index: index}
		}
	}
	if rapid.Bool().Draw(t, "tags") {
		row.Tags = crdt.LWW[tagging.Set]{Stamp: drawStamp(t)}
		if key := rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "tag"); key != "" {
			row.Tags.Value = tagging.Set{{Key: key}}
		}
	}
	if rapid.Bool().Draw(t, "lifecycle") {
		row.Lifecycle = crdt.LWW[lifecycle.Rules]{Stamp: drawStamp(t)}
		if days := rapid.IntRange(0, 2).Draw(t, "days"); days > 0 {
			row.Lifecycle.Value = lifecycle.Rules{{Days: days}}
		}
	}
	if rapid.Bool().Draw(t, "maximum retention") {
		row.MaxRetention = crdt.LWW[int]{Stamp: drawStamp(t), Value: rapid.IntRange(0, 2).Draw(t, "days")}
	}
	if rapid.Bool().Draw(t, "notification") {
		row.PrivateWebhooks = crdt.LWW[ruleList]{Stamp: drawStamp(t)}
		if url := rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "url"); url != "" {
			row.PrivateWebhooks.Value.Rules = []NotificationRule{{URL: url}}
		}
	}
	return row
}

func TestBucketRowLaws(t *testing.T) { crdttest.CheckLaws(t, rapid.Custom(drawBucketRow)) }

func TestWriteLockRowLaws(t *testing.T) {
	crdttest.CheckLaws(t, rapid.Custom(func(t *rapid.T) writeLockRow {
		return writeLockRow{
			Count: uint64(rapid.IntRange(0, 3).Draw(t, "count")),
			State: writeLockState(rapid.IntRange(0, 2).Draw(t, "state")),
		}
	}))
}

// The grants and rules of a deleted bucket do not carry over to a new bucket with the same name, even if
// their timestamps are later. Grants are sorted by key, and grants without permissions are omitted.
func TestFormerIncarnation(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := drawBucketRow(t), drawBucketRow(t)
		row := a.Join(b)
		shown, ok := row.toBucket("name", nil)
		if ok != row.Incarnation.Value.Live {
			t.Fatalf("live %v: %v", ok, row)
		}
		if s := row.MaxStamp(); row.Incarnation.Stamp > s || row.CORS.Stamp > s {
			t.Fatalf("stamp %d of %+v", s, row)
		}
		if !ok {
			return
		}
		if shown.Place && row.Quota.Stamp == 0 && shown.Quota.Bytes == 0 {
			t.Fatalf("a place lacks its initial quota: %+v", row)
		}
		var want bucketRow
		for _, r := range []bucketRow{a, b} {
			if r.Incarnation.Stamp == row.Incarnation.Stamp &&
				r.Incarnation.Value.Owner == row.Incarnation.Value.Owner &&
				r.Incarnation.Value.PlaceBytes == row.Incarnation.Value.PlaceBytes &&
				r.Incarnation.Value.Live {
				want = bucketRow{Grants: want.Grants.Join(r.Grants), CORS: want.CORS.Join(r.CORS)}
			}
		}
		last := identity.KeyID("")
		for _, g := range shown.Grants {
			if lww, _ := want.Grants.Get(g.Key); g.permissionBits() == 0 || g.permissionBits() != lww.Value ||
				g.Key <= last {
				t.Fatalf("grant %+v of %+v", g, want)
			}
			last = g.Key
		}
		for key, g := range want.Grants.All() {
			if _, has := shown.Grant(key); has != (g.Value != 0) {
				t.Fatalf("grant of %v shown: %v, %+v", key, has, want)
			}
		}
		if len(shown.CORS) != len(want.CORS.Value) {
			t.Fatalf("rules %+v of %+v", shown.CORS, want)
		}
	})
}

func TestCheckName(t *testing.T) {
	good := []string{"abc", "a.b", "my-bucket", "123", strings.Repeat("a", 63), "1.2.3", "a-b.c-d",
		"256.1.1.1"}
	bad := []string{"", "ab", strings.Repeat("a", 64), "Abc", "a_b", "-abc", "abc-", ".abc", "abc.", "a..b",
		"1.2.3.4",
		"a b", "a/b", "ä-name", "xn--abc", "sthree-abc", "amzn-s3-demo-x", "abc\x00"}
	for _, name := range good {
		if err := CheckName(name); err != nil {
			t.Errorf("%q: %v", name, err)
		}
	}
	for _, name := range bad {
		if err := CheckName(name); !errors.Is(err, ErrInvalidName) {
			t.Errorf("%q: %v", name, err)
		}
	}
}

//fuzz:strangers
func FuzzCheckName(f *testing.F) {
	for _, s := range []string{"abc", "1.2.3.4", "a..b", "xn--a"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, name string) {
		err := CheckName(name)
		if err == nil && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-.") != "" {
			t.Errorf("%q is taken for a name", name)
		}
		if err != nil && (!errors.Is(err, ErrInvalidName) || len(err.Error()) > 800) {
			t.Errorf("%q: %v", name, err)
		}
	})
}
