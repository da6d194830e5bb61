package lifecycle

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/s3/tagging"
)

// at is a time of January 2027.
func at(date, hour int) time.Time { return time.Date(2027, 1, date, hour, 0, 0, 0, time.UTC) }

// TestExpires checks that days count from the write, rounded up to the next midnight UTC as S3 documents, and
// that the earliest rule applies.
func TestExpires(t *testing.T) {
	tags := tagging.Set{{Key: "a", Value: "1"}, {Key: "b", Value: "2"}}
	for _, tt := range []struct {
		rules Rules
		key   string
		v     Version
		want  time.Time // zero: never
		rule  string
	}{
		{Rules{{ID: "r", Days: 3}}, "k", Version{Modified: at(15, 10)}, at(19, 0), "r"},
		{Rules{{ID: "r", Days: 3}}, "k", Version{Modified: at(15, 0)}, at(19, 0), "r"},
		{Rules{{ID: "r", Days: 3}}, "k", Version{Modified: at(15, 23)}, at(19, 0), "r"},
		{Rules{{ID: "r", Days: 3}}, "k",
			Version{Modified: at(15, 1).In(time.FixedZone("", 2*60*60))}, at(19, 0), "r"},
		{Rules{{ID: "r", Days: daysMax}}, "k", Version{Modified: at(15, 10)}, at(16+daysMax, 0), "r"},
		{Rules{{ID: "r", Date: at(9, 0).Unix()}}, "k", Version{Modified: at(15, 10)}, at(9, 0), "r"},
		{Rules{{ID: "r", Days: 3, Disabled: true}}, "k", Version{Modified: at(15, 10)}, time.Time{}, ""},
		{Rules{{ID: "r", UploadDays: 3}}, "k", Version{Modified: at(15, 10)}, time.Time{}, ""},
		{Rules{{ID: "late", Days: 9}, {ID: "first", Days: 1}, {ID: "second", Days: 1}}, "k",
			Version{Modified: at(15, 10)}, at(17, 0), "first"},
		{Rules{{ID: "r", Days: 1, Filter: Filter{Prefix: "log/"}}}, "log/a", Version{Modified: at(1, 0)},
			at(3, 0), "r"},
		{Rules{{ID: "r", Days: 1, Filter: Filter{Prefix: "log/"}}}, "log", Version{Modified: at(1, 0)},
			time.Time{}, ""},
		{Rules{{ID: "r", Days: 1, Filter: Filter{Tags: tags[1:]}}}, "k",
			Version{Modified: at(1, 0), Tags: tags}, at(3, 0), "r"},
		{Rules{{ID: "r", Days: 1, Filter: Filter{Tags: tags}}}, "k",
			Version{Modified: at(1, 0), Tags: tags[1:]}, time.Time{}, ""},
		{Rules{{ID: "r", Days: 1, Filter: Filter{Tags: tags[:1]}}}, "k",
			Version{Modified: at(1, 0), Tags: tagging.Set{{Key: "a", Value: "2"}}}, time.Time{}, ""},
		{Rules{{ID: "r", Days: 1, Filter: Filter{SizeMin: 5, SizeMax: 7}}}, "k",
			Version{Modified: at(1, 0), Size: 7}, at(3, 0), "r"},
		{Rules{{ID: "r", Days: 1, Filter: Filter{SizeMin: 5}}}, "k", Version{Modified: at(1, 0), Size: 4},
			time.Time{}, ""},
		{Rules{{ID: "r", Days: 1, Filter: Filter{SizeMax: 5}}}, "k", Version{Modified: at(1, 0), Size: 6},
			time.Time{}, ""},
	} {
		when, rule, ok := tt.rules.ExpirationTime(CalendarDay, tt.key, tt.v)
		if !when.Equal(tt.want) || rule != tt.rule || ok != !tt.want.IsZero() {
			t.Errorf("%+v: %s %+v: %v by %q, want %v", tt.rules, tt.key, tt.v, when, rule, tt.want)
		}
	}
}

// TestEvaluator checks which versions expire at midnight on 20 January. Each version is written as v, or M
// for a delete marker, with the day of its creation.
func TestEvaluator(t *testing.T) {
	for _, tt := range []struct {
		rule     Rule
		versions string
		want     string // the versions that go for good, from 0; !: the newest is deleted
	}{
		{Rule{Days: 5}, "v13", "!"},
		{Rule{Days: 5}, "v14", "!"},
		{Rule{Days: 5}, "v15", ""},
		{Rule{Days: 5}, "v13 v12", "!"},
		{Rule{Days: 5}, "M13 v12", ""},
		{Rule{Days: 5}, "M13", "0"},
		{Rule{Days: 5}, "M18", ""},
		{Rule{Days: 5, Filter: Filter{SizeMax: 9}}, "M13", ""},
		{Rule{Date: at(20, 0).Unix()}, "v19", "!"},
		{Rule{Date: at(21, 0).Unix()}, "v1", ""},
		{Rule{Markers: true}, "M19", "0"},
		{Rule{Markers: true}, "M19 v1", ""},
		{Rule{Markers: true}, "v1", ""},
		{Rule{Markers: true, Disabled: true}, "M19", ""},
		{Rule{NoncurrentDays: 5}, "v18 v14 v13 v2", "2 3"},
		{Rule{NoncurrentDays: 5}, "v18 v1", ""},
		{Rule{NoncurrentDays: 5}, "M1 v1", "1"},
		{Rule{NoncurrentDays: 5}, "v18 M14 v13", "2"},
		{Rule{NoncurrentDays: 5}, "v18 v13 M12 v11", "2 3"},
		{Rule{NoncurrentDays: 1, NoncurrentKept: 2}, "v9 v8 v7 v6 v5", "3 4"},
		{Rule{NoncurrentDays: 1, NoncurrentKept: 4}, "v9 v8 v7 v6 v5", ""},
		{Rule{NoncurrentDays: 1, Disabled: true}, "v9 v8", ""},
		{Rule{NoncurrentDays: 1, Filter: Filter{Prefix: "other"}}, "v9 v8", ""},
		{Rule{NoncurrentDays: 1, Days: 1}, "v9 v8", "! 1"},
		{Rule{Days: 1}, "", ""},
	} {
		var got []string
		o := Rules{tt.rule}.NewEvaluator(CalendarDay, at(20, 0), "key")
		for i, v := range strings.Fields(tt.versions) {
			var date int
			if _, err := fmt.Sscan(v[1:], &date); err != nil {
				t.Fatal(err)
			}
			if o.Add(Version{Marker: v[0] == 'M', Modified: at(date, 12)}) {
				got = append(got, fmt.Sprint(i))
			}
		}
		if fate := o.CurrentAction(); fate != Keep {
			got = append([]string{[]string{Expire: "!", RemoveMarker: "0"}[fate]}, got...)
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%v of %q: %q, want %q", tt.rule, tt.versions, got, tt.want)
		}
	}
}

// TestShouldAbortUpload checks that without a rule an upload is aborted 7 days after its last part, and that
// rules count from its initiation, whether that gives an earlier or a later time.
func TestShouldAbortUpload(t *testing.T) {
	logs := Filter{Prefix: "log/"}
	for _, tt := range []struct {
		rules       Rules
		key         string
		began, last int
		want        bool
	}{
		{nil, "k", 1, 11, true},
		{nil, "k", 1, 13, false},
		{Rules{{Days: 1}}, "k", 1, 13, false},
		{Rules{{UploadDays: 2}}, "k", 17, 19, true},
		{Rules{{UploadDays: 2}}, "k", 18, 19, false},
		{Rules{{UploadDays: 30}}, "k", 1, 2, false},
		{Rules{{UploadDays: 30, Disabled: true}}, "k", 1, 2, true},
		{Rules{{UploadDays: 2, Filter: logs}}, "log/a", 16, 19, true},
		{Rules{{UploadDays: 2, Filter: logs}}, "a", 16, 19, false},
		{Rules{{UploadDays: 30}, {UploadDays: 2, Filter: logs}}, "log/a", 16, 19, true},
	} {
		got := tt.rules.ShouldAbortUpload(CalendarDay, at(20, 0), tt.key, at(tt.began, 12), at(tt.last, 12))
		if got != tt.want {
			t.Errorf("%v of %s, begun on %d, last part on %d: %v", tt.rules, tt.key, tt.began, tt.last, got)
		}
	}
}

func TestCheck(t *testing.T) {
	for _, tt := range []struct {
		fault string // empty: none
		rules Rules
	}{
		{"", Rules{{ID: "a", Days: 1}, {ID: "b", Markers: true, NoncurrentDays: 1, NoncurrentKept: 100}}},
		{"", Rules{{Date: at(1, 0).Unix(), Filter: Filter{SizeMax: 1}}}},
		{"0 rules", Rules{}},
		{"1001 rules", slices.Repeat(Rules{{Days: 1}}, RulesMax+1)},
		{"no action", Rules{{ID: "a"}}},
		{"-1 days", Rules{{Days: -1}}},
		{"two rules have the ID", Rules{{ID: "a", Days: 1}, {ID: "a", Days: 2}}},
		{"at most 255", Rules{{ID: strings.Repeat("a", IDMax+1), Days: 1}}},
		{"at midnight", Rules{{Date: at(1, 1).Unix()}}},
		{"one of Days, Date", Rules{{Days: 1, Date: at(1, 0).Unix()}}},
		{"one of Days, Date", Rules{{Days: 1, Markers: true}}},
		{"ExpiredObjectDeleteMarker cannot", Rules{{Markers: true, Filter: Filter{SizeMin: 1}}}},
		{"AbortIncompleteMultipartUpload cannot",
			Rules{{UploadDays: 1, Filter: Filter{Tags: tagging.Set{{Key: "a"}}}}}},
		{"want 1 to 100", Rules{{NoncurrentKept: 1, Days: 1}}},
		{"want 1 to 100", Rules{{NoncurrentKept: 101, NoncurrentDays: 1}}},
		{"the size range", Rules{{Days: 1, Filter: Filter{SizeMin: 2, SizeMax: 1}}}},
		{"is duplicated", Rules{{Days: 1, Filter: Filter{Tags: tagging.Set{{Key: "a"}, {Key: "a"}}}}}},
	} {
		err := tt.rules.CheckAndAssignIDs()
		if (err == nil) != (tt.fault == "") || err != nil && (!errors.Is(err, ErrInvalid) ||
			!strings.Contains(err.Error(), tt.fault)) {
			t.Errorf("%.200v: %v, want %q", tt.rules, err, tt.fault)
		}
	}
	named := Rules{{Days: 1}, {ID: "rule-1", Days: 1}, {Days: 1}}
	if err := named.CheckAndAssignIDs(); err != nil || named[0].ID != "rule-2" || named[2].ID != "rule-3" {
		t.Errorf("%v, %v", named, err)
	}
}

func TestString(t *testing.T) {
	r := Rule{Days: 1, NoncurrentDays: 30, NoncurrentKept: 3, UploadDays: 2,
		Filter: Filter{Prefix: "log/", Tags: tagging.Set{{Key: "a", Value: "b"}}, SizeMin: 5}}
	const does = "objects expire after 1 day; noncurrent versions expire after 30 days, except the newest 3; " +
		"uploads are aborted after 2 days"
	if r.String() != does || r.Filter.String() != "log/*, a=b, at least 5 bytes" {
		t.Errorf("%v: %v", r.Filter, r)
	}
}
