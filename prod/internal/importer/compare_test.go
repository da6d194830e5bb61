package importer

import (
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/s3/importstate"
)

// parseHistory returns the versions of a key from words such as "a10": a letter for the content, which also
// determines the size, and a date. A trailing * marks a version that a client wrote, and "-" is a delete marker.
// A + after the date marks a version with other headers, and a trailing ^ a client's write after a recovery. A
// trailing ~ marks a copy from another source, and = one without a kept date.
func parseHistory(words string) (all []s3client.Version) {
	for word := range strings.FieldsSeq(words) {
		var date int64
		fmt.Sscan(strings.TrimRight(word[1:], "+*^~="), &date)
		v := s3client.Version{
			Key:          "k",
			VersionId:    word,
			ETag:         word[:1],
			Size:         int64(word[0]),
			LastModified: time.Unix(date, 0),
		}
		if word[0] == '-' {
			v.XMLName.Local = "DeleteMarker"
			v.ETag = ""
			v.Size = 0
		}
		all = append(all, v)
	}
	return all
}

func formatHistory(all []s3client.Version) string {
	var words []string
	for _, v := range all {
		words = append(words, v.VersionId)
	}
	return strings.Join(words, " ")
}

// newHistoryBucket returns a bucket that reports a kept date for versions whose ID has no *, and metadata for
// those whose ID has a +.
func newHistoryBucket(t *testing.T) *Bucket {
	return newTestBucket(t, func(w http.ResponseWriter, r *http.Request) {
		id := r.URL.Query().Get("versionId")
		if !strings.ContainsAny(id, "*=") {
			w.Header().Set(s3client.HeaderModified, "kept")
		}
		if !strings.ContainsAny(id, "~*^") {
			w.Header().Set(importstate.HeaderMark, new(BucketTask).markOf("k", w.Header()))
		}
		if strings.HasSuffix(id, "^") {
			w.Header().Set(s3client.HeaderDateRestored, "true")
		}
		if strings.Contains(id, "+") {
			w.Header().Set("X-Amz-Meta-M", "2")
		}
		if id[0] == '-' {
			w.WriteHeader(http.StatusMethodNotAllowed)
		}
	})
}

// newHistoryTask returns a task that imports all versions with their dates. The destination's versions with the given
// IDs are lost.
func newHistoryTask(from, to *Bucket, lost ...string) *BucketTask {
	m := &BucketTask{From: from, To: to, dates: true, versions: true, unreadable: new(sync.Map)}
	for _, id := range lost {
		m.unreadable.Store(versionName{"k", id}, &s3client.Error{Code: "BlockLost"})
	}
	return m
}

// TestPlanKey checks that an import continues the destination's history without repeating it, replaces its own
// stale copies, and keeps whatever may be newer.
func TestPlanKey(t *testing.T) {
	inAnHour := fmt.Sprint("b", time.Now().Add(time.Hour).Unix())
	bucket := newHistoryBucket(t)
	reasons := map[keepReason]string{
		keptNewer:     "newer",
		keptTie:       "tie",
		keptImport:    "import",
		keptForeign:   "foreign",
		keptUncertain: "uncertain",
	}
	for _, tt := range []struct {
		name, from, to string
		sharedSince    int64
		isFailback     bool // the source's clock is then 3 seconds ahead
		lost           string
		want, replace  string
	}{
		{name: "first run", from: "a1 b2", sharedSince: 0, want: "a1 b2", replace: "a1 b2"},
		{name: "interrupted", from: "a1 b2 c3", to: "a1 b2", sharedSince: 0, want: "c3", replace: "c3"},
		{name: "complete", from: "a1 -2 c3", to: "a1 -2 c3", sharedSince: 0, want: ""},
		{name: "equal content", from: "a1 a1 a2", to: "a1 a1", sharedSince: 0, want: "a2", replace: "a2"},
		{name: "oldest deleted", from: "b2 c3", to: "a1 b2", sharedSince: 0, want: "c3", replace: "c3"},
		{name: "middle deleted", from: "a1 c3", to: "a1 b2 c3", sharedSince: 0, want: ""},
		{name: "current deleted", from: "a1 b2", to: "a1 b2 c3", sharedSince: 0, want: "import", replace: "b2"},
		{name: "marker deleted", from: "a1", to: "a1 -2", sharedSince: 0, want: "import", replace: "a1"},
		{name: "newer import from elsewhere", from: "a1", to: "x2", want: "import", replace: "a1"},
		{name: "restored during read-through", from: "a1", to: "x60", sharedSince: 50, want: "newer", replace: "newer"},
		{name: "imported before read-through", from: "a1", to: "x40", sharedSince: 50, want: "import", replace: "a1"},
		{name: "recovered client write", from: "a1", to: "x2^", want: "newer", replace: "a1"},
		{name: "recovered client write in the same second", from: "b5", to: "a5^", want: "tie", replace: "b5"},
		{name: "recovered, source ahead", from: "b90", to: "a80^", sharedSince: 50, want: "newer", replace: "newer"},
		{name: "client write in the same second", from: "b5", to: "a5*", want: "tie", replace: "b5"},
		{name: "restored earlier", from: "a1 b2", to: "a1 b2 c3 b2", sharedSince: 0, want: ""},
		{name: "latest imported earlier", from: "a1 b2", to: "b2", sharedSince: 0, want: "gaps", replace: "a1 b2"},
		{name: "overwritten in the same second", from: "b5", to: "a5", sharedSince: 0, want: "b5", replace: "b5"},
		{name: "another source's copy of the same second", from: "b5", to: "a5~", want: "tie", replace: "b5"},
		{name: "source dated in the future", from: inAnHour, to: "a5*", want: "foreign", replace: inAnHour},
		{name: "overwritten with new metadata", from: "a6", to: "a5", sharedSince: 0, want: "a6", replace: "a6"},
		{name: "source clock ahead", from: "b90", to: "a80", sharedSince: 50, want: "uncertain", replace: "uncertain"},
		{name: "outdated before read-through", from: "b90", to: "a40", sharedSince: 50, want: "b90", replace: "b90"},
		{name: "newer client write", from: "a1 b2", to: "a1 x9*", sharedSince: 0, want: "newer", replace: "b2"},
		{name: "client's return to old content", from: "a1 b2", to: "a9*", want: "newer", replace: "b2"},
		{name: "client's deletion of an expired history", from: "-1 b2", to: "-9*", want: "newer", replace: "b2"},
		{name: "equal client write before the next version", from: "a1 b9", to: "a5*", want: "foreign", replace: "b9"},
		{name: "client deletion", from: "a1", to: "a1 -9*", sharedSince: 0, want: "newer", replace: "a1"},
		{name: "older client write", from: "a5", to: "x1*", sharedSince: 0, want: "foreign", replace: "a5"},
		{name: "older copy without a date", from: "a5", to: "x1=", want: "a5", replace: "a5"},
		{name: "failback", from: "a9", to: "x1*", isFailback: true, want: "a9", replace: "a9"},
		{name: "failback, clock ahead", from: "a9", to: "x7*", isFailback: true, want: "foreign", replace: "a9"},
		{
			name:        "client write during read-through",
			from:        "a90",
			to:          "x50*",
			sharedSince: 50,
			want:        "newer",
			replace:     "newer",
		},
		{name: "copied without dates", from: "a1 b2", to: "a8* b9*", sharedSince: 0, want: ""},
		{name: "client's write rewritten with new metadata", from: "a5+", to: "a1*", want: "foreign", replace: "a5+"},
		{name: "new metadata from a client", from: "a1", to: "a5+*", want: "newer", replace: "a1"},
		{name: "twins", from: "a1 a1+", to: "a1 a1+", sharedSince: 0, want: ""},
		{name: "current twin deleted", from: "a1", to: "a1 a1+", sharedSince: 0, want: "a1", replace: "a1"},
		{
			name:        "current twin with metadata remains",
			from:        "a1+",
			to:          "a1+ a1",
			sharedSince: 0,
			want:        "a1+",
			replace:     "a1+",
		},
		{name: "twin restored earlier", from: "a1", to: "a1 a1+ a1", sharedSince: 0, want: ""},
		{name: "older twin deleted", from: "a1+", to: "a1 a1+", sharedSince: 0, want: ""},
		{
			name:        "latest twin imported earlier",
			from:        "a1 a1+",
			to:          "a1+",
			sharedSince: 0,
			want:        "gaps",
			replace:     "a1 a1+",
		},
		{name: "twin without dates deleted", from: "a1", to: "a8* a9+*", sharedSince: 0, want: "newer", replace: "a1"},
		{name: "current version lost", from: "a1 b2", to: "a1 b2", lost: "b2", want: "b2", replace: "b2"},
		{name: "old version lost", from: "a1 b2 c3", to: "a1 b2 c3", lost: "b2", want: "b2 c3", replace: "b2 c3"},
		{name: "lost version copied again", from: "a1 b2", to: "a8* b2 a1 b2", lost: "a8*", want: ""},
		{name: "client's equal write lost", from: "a1", to: "a9*", lost: "a9*", want: "a1", replace: "a1"},
		{name: "client's other write lost", from: "a1", to: "x9*", lost: "x9*", want: "newer", replace: "a1"},
	} {
		for replace, want := range map[bool]string{false: tt.want, true: tt.replace} {
			m := newHistoryTask(bucket, bucket, tt.lost)
			m.isFailback, m.clockLead = tt.isFailback, 3*time.Second
			if tt.sharedSince > 0 {
				m.SharedSince = time.Unix(tt.sharedSince, 0)
			}
			p := keyVersions{from: parseHistory(tt.from), to: parseHistory(tt.to)}
			plan, err := planKey(t.Context(), m, p, replace)
			got := formatHistory(plan.missing) + reasons[plan.kept]
			if plan.gaps > 0 && got == "" {
				got = "gaps"
			}
			if got != want || err != nil {
				t.Errorf("%s, replace %v: %q, %v; want %q", tt.name, replace, got, err, want)
			}
		}
	}
}

// TestPlanWithoutTwins checks that versions that differ in their date or size are matched without requests.
func TestPlanWithoutTwins(t *testing.T) {
	b := newTestBucket(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("requested %s", r.URL) })
	m := newHistoryTask(b, b)
	history := parseHistory("a1 a2 b2 -2 -2 a3")
	plan, err := planKey(t.Context(), m, keyVersions{from: history, to: history}, false)
	if err != nil || len(plan.missing)+plan.gaps > 0 {
		t.Errorf("%+v, %v", plan, err)
	}
}

// TestNormalizeHeaders checks that what a store adds to a copy, or encodes differently, is no difference.
func TestNormalizeHeaders(t *testing.T) {
	a := normalizeHeaders(http.Header{
		"Content-Encoding":           {"aws-chunked,gzip"},
		"X-Amz-Meta-M":               {"é"},
		headerClass:                  {"COLD"},
		"X-Amz-Meta-Granary-Version": {"1"},
	})
	b := normalizeHeaders(http.Header{
		"Content-Encoding": {"gzip"},
		"X-Amz-Meta-M":     {"=?UTF-8?B?w6k=?="},
		"Content-Type":     {"binary/octet-stream"},
	})
	if len(a) != 2 || !maps.Equal(a, b) {
		t.Errorf("%q and %q", a, b)
	}
}

// TestPlanConverges applies random writes and deletions of versions to a source, and imports after each few.
// Afterwards the current versions are equal, and a further run copies nothing. Only a return to an older version needs
// Replace.
func TestPlanConverges(t *testing.T) {
	m := newHistoryTask(newHistoryBucket(t), newHistoryBucket(t))
	random := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		var p keyVersions
		for date := 1; date < 15; date++ {
			if len(p.from) > 1 && random.IntN(3) == 0 {
				n := random.IntN(len(p.from))
				p.from = slices.Delete(p.from, n, n+1)
			} else {
				p.from = append(p.from, parseHistory(fmt.Sprintf("%c%d", "ab-"[random.IntN(3)], date))...)
			}
			if random.IntN(2) == 0 {
				continue
			}
			before := formatHistory(p.to)
			plan, err := planKey(t.Context(), m, p, false)
			if p.to != nil && p.to[len(p.to)-1].LastModified.After(p.from[len(p.from)-1].LastModified) {
				if plan.kept != keptImport {
					t.Fatalf("source %q replaces the newer %q: %+v, %v", formatHistory(p.from), before, plan, err)
				}
				plan, err = planKey(t.Context(), m, p, true)
			}
			repeated := slices.DeleteFunc(slices.Clone(plan.missing),
				func(v s3client.Version) bool { return !slices.Contains(p.to, v) })
			p.to = append(p.to, plan.missing...)
			again, _ := planKey(t.Context(), m, p, false)
			if err != nil || len(again.missing)+again.gaps > 0 || p.to[len(p.to)-1] != p.from[len(p.from)-1] ||
				(len(repeated) > 0 && len(plan.missing) > 1) {
				t.Fatalf("source %q changes %q to %q; then %+v, %v", formatHistory(p.from), before,
					formatHistory(p.to), again, err)
			}
		}
	}
}

// headSource is a Source whose current version is fixed.
type headSource struct {
	Source
	id string // empty if the key has no current object
}

func (s headSource) Current(context.Context, string) (*s3client.Version, error) {
	if s.id == "" {
		return nil, nil
	}
	return &s3client.Version{VersionId: s.id}, nil
}

// TestOrderHistory checks the listings that SeaweedFS 4.18 returns. A trailing ! marks IsLatest.
func TestOrderHistory(t *testing.T) {
	for _, tt := range []struct{ name, listed, head, want string }{
		{name: "as in S3", listed: "c1! b2 a3", want: "a3 b2 c1"},
		{name: "suspended", listed: "b1 a1 null1!", want: "a1 b1 null1"},
		{name: "written before versioning", listed: "b1! a1 null1!", head: "b1", want: "null1 a1 b1"},
		{name: "enabled again", listed: "c4! b2 a1 null3!", head: "c4", want: "a1 b2 null3 c4"},
		{name: "deleted", listed: "-2! null1!", want: "null1 -2"},
		{name: "repeated at a page boundary", listed: "b2! b2! a1", want: "a1 b2"},
		{name: "current version not listed", listed: "b2! a1!", head: "c3", want: "error"},
	} {
		var listed []s3client.Version
		for word := range strings.FieldsSeq(tt.listed) {
			v := parseHistory(strings.NewReplacer("!", "", "null", "n").Replace(word))[0]
			if v.IsLatest = strings.HasSuffix(word, "!"); word[0] == 'n' {
				v.VersionId = nullVersion
			}
			listed = slices.Insert(listed, 0, v)
		}
		ordered, err := orderHistory(t.Context(), headSource{id: tt.head}, listed)
		for n, v := range ordered {
			if v.VersionId == nullVersion {
				ordered[n].VersionId += fmt.Sprint(v.LastModified.Unix())
			}
		}
		got := formatHistory(ordered)
		if IsPermanentError(err) != (tt.want == "error") || (err == nil && got != tt.want) {
			t.Errorf("%s: %q, %v; want %q", tt.name, got, err, tt.want)
		}
	}
}

// TestSortListing compares the external sort with a stable sort in memory.
func TestSortListing(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	for size := range 40 {
		var all, got []s3client.Version
		for n := range size {
			all = append(all, s3client.Version{
				XMLName:      xml.Name{Local: "Version"},
				Size:         int64(n),
				IsLatest:     n%2 == 0,
				Key:          fmt.Sprint(random.IntN(12)),
				LastModified: time.Unix(int64(n), 5).UTC(),
			})
		}
		for v, err := range sortListing(func(yield func(s3client.Version, error) bool) {
			for _, v := range all {
				yield(v, nil)
			}
		}, 1+size%7) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, v)
		}
		if sortRun(all); !slices.Equal(got, all) {
			t.Errorf("got %v, want %v", got, all)
		}
	}
}

// TestListingThatCannotContinue checks that an incomplete listing is an error, and not a shorter bucket.
func TestListingThatCannotContinue(t *testing.T) {
	for _, marker := range []string{"", "<NextContinuationToken>same</NextContinuationToken>"} {
		b := newTestBucket(t, func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, "<ListBucketResult><IsTruncated>true</IsTruncated>"+marker+
				"<Contents><Key>k</Key></Contents></ListBucketResult>")
		})
		for v, err := range sortListing(b.ListObjects(t.Context(), false), sortRunMax) {
			if !IsPermanentError(err) {
				t.Errorf("marker %q: %v, %v", marker, v, err)
			}
		}
	}
}

// TestParseSetting checks which documents are equal, and which mean that a bucket lacks the setting.
func TestParseSetting(t *testing.T) {
	const grant = "<Grant><Grantee><ID>a</ID></Grantee></Grant>"
	for _, tt := range []struct {
		subresource, a, b string // an empty b stands for no setting
		equal             bool
	}{
		{subresource: "ownershipControls", a: "<O><Rule><ObjectOwnership></ObjectOwnership></Rule></O>", equal: true},
		{subresource: "object-lock", a: "<O><ObjectLockEnabled>Enabled</ObjectLockEnabled></O>", equal: true},
		{subresource: "acl", a: "<P><AccessControlList>" + grant + "</AccessControlList></P>", equal: true},
		{
			subresource: "acl",
			a: "<P><AccessControlList>" + grant + "<Grant><Grantee><URI>all</URI></Grantee></Grant>" +
				"</AccessControlList></P>",
		},
		{
			subresource: "lifecycle",
			a:           "<L><Rule><ID>x</ID><Filter><Prefix/></Filter><Days>1</Days></Rule></L>",
			b:           "<L xmlns='n'> <Rule><Days>1</Days><Filter/></Rule></L>",
			equal:       true,
		},
		{subresource: "lifecycle", a: "<L><Rule><Days>1</Days></Rule></L>", b: "<L><Rule><Days>10</Days></Rule></L>"},
		{subresource: "lifecycle", a: "<L><Prefix>false</Prefix><Days>1</Days></L>", b: "<L><Days>1</Days></L>"},
	} {
		s := &bucketSetting{subresource: tt.subresource}
		a, err := parseSetting(s, []byte(tt.a))
		b, _ := parseSetting(s, []byte(tt.b))
		if err != nil || (a.canonical == b.canonical) != tt.equal {
			t.Errorf("%s and %s: %q and %q, %v", tt.a, tt.b, a.canonical, b.canonical, err)
		}
	}
}
