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
		{rules: Rules{{ID: "r", Days: 3}}, key: "k", v: Version{Modified: at(15, 10)}, want: at(19, 0), rule: "r"},
		{rules: Rules{{ID: "r", Days: 3}}, key: "k", v: Version{Modified: at(15, 0)}, want: at(19, 0), rule: "r"},
		{rules: Rules{{ID: "r", Days: 3}}, key: "k", v: Version{Modified: at(15, 23)}, want: at(19, 0), rule: "r"},
		{
			rules: Rules{{ID: "r", Days: 3}},
			key:   "k",
			v:     Version{Modified: at(15, 1).In(time.FixedZone("", 2*60*60))},
			want:  at(19, 0),
			rule:  "r",
		},
		{
			rules: Rules{{ID: "r", Days: daysMax}},
			key:   "k",
			v:     Version{Modified: at(15, 10)},
			want:  at(16+daysMax, 0),
			rule:  "r",
		},
		{
			rules: Rules{{ID: "r", Date: at(9, 0).Unix()}},
			key:   "k",
			v:     Version{Modified: at(15, 10)},
			want:  at(9, 0),
			rule:  "r",
		},
		{
			rules: Rules{{ID: "r", Days: 3, Disabled: true}},
			key:   "k",
			v:     Version{Modified: at(15, 10)},
			want:  time.Time{},
		},
		{rules: Rules{{ID: "r", UploadDays: 3}}, key: "k", v: Version{Modified: at(15, 10)}, want: time.Time{}},
		{
			rules: Rules{{ID: "late", Days: 9}, {ID: "first", Days: 1}, {ID: "second", Days: 1}},
			key:   "k",
			v:     Version{Modified: at(15, 10)},
			want:  at(17, 0),
			rule:  "first",
		},
		{
			rules: Rules{{ID: "r", Days: 1, Filter: Filter{Prefix: "log/"}}},
			key:   "log/a",
			v:     Version{Modified: at(1, 0)},
			want:  at(3, 0),
			rule:  "r",
		},
		{
			rules: Rules{{ID: "r", Days: 1, Filter: Filter{Prefix: "log/"}}},
			key:   "log",
			v:     Version{Modified: at(1, 0)},
			want:  time.Time{},
		},
		{
			rules: Rules{{ID: "r", Days: 1, Filter: Filter{Tags: tags[1:]}}},
			key:   "k",
			v:     Version{Modified: at(1, 0), Tags: tags},
			want:  at(3, 0),
			rule:  "r",
		},
		{
			rules: Rules{{ID: "r", Days: 1, Filter: Filter{Tags: tags}}},
			key:   "k",
			v:     Version{Modified: at(1, 0), Tags: tags[1:]},
			want:  time.Time{},
		},
		{
			rules: Rules{{ID: "r", Days: 1, Filter: Filter{Tags: tags[:1]}}},
			key:   "k",
			v:     Version{Modified: at(1, 0), Tags: tagging.Set{{Key: "a", Value: "2"}}},
			want:  time.Time{},
		},
		{
			rules: Rules{{ID: "r", Days: 1, Filter: Filter{SizeMin: 5, SizeMax: 7}}},
			key:   "k",
			v:     Version{Modified: at(1, 0), Size: 7},
			want:  at(3, 0),
			rule:  "r",
		},
		{
			rules: Rules{{ID: "r", Days: 1, Filter: Filter{SizeMin: 5}}},
			key:   "k",
			v:     Version{Modified: at(1, 0), Size: 4},
			want:  time.Time{},
		},
		{
			rules: Rules{{ID: "r", Days: 1, Filter: Filter{SizeMax: 5}}},
			key:   "k",
			v:     Version{Modified: at(1, 0), Size: 6},
			want:  time.Time{},
		},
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
		{rule: Rule{Days: 5}, versions: "v13", want: "!"},
		{rule: Rule{Days: 5}, versions: "v14", want: "!"},
		{rule: Rule{Days: 5}, versions: "v15", want: ""},
		{rule: Rule{Days: 5}, versions: "v13 v12", want: "!"},
		{rule: Rule{Days: 5}, versions: "M13 v12", want: ""},
		{rule: Rule{Days: 5}, versions: "M13", want: "0"},
		{rule: Rule{Days: 5}, versions: "M18", want: ""},
		{rule: Rule{Days: 5, Filter: Filter{SizeMax: 9}}, versions: "M13", want: ""},
		{rule: Rule{Date: at(20, 0).Unix()}, versions: "v19", want: "!"},
		{rule: Rule{Date: at(21, 0).Unix()}, versions: "v1", want: ""},
		{rule: Rule{Markers: true}, versions: "M19", want: "0"},
		{rule: Rule{Markers: true}, versions: "M19 v1", want: ""},
		{rule: Rule{Markers: true}, versions: "v1", want: ""},
		{rule: Rule{Markers: true, Disabled: true}, versions: "M19", want: ""},
		{rule: Rule{NoncurrentDays: 5}, versions: "v18 v14 v13 v2", want: "2 3"},
		{rule: Rule{NoncurrentDays: 5}, versions: "v18 v1", want: ""},
		{rule: Rule{NoncurrentDays: 5}, versions: "M1 v1", want: "1"},
		{rule: Rule{NoncurrentDays: 5}, versions: "v18 M14 v13", want: "2"},
		{rule: Rule{NoncurrentDays: 5}, versions: "v18 v13 M12 v11", want: "2 3"},
		{rule: Rule{NoncurrentDays: 1, NoncurrentKept: 2}, versions: "v9 v8 v7 v6 v5", want: "3 4"},
		{rule: Rule{NoncurrentDays: 1, NoncurrentKept: 4}, versions: "v9 v8 v7 v6 v5", want: ""},
		{rule: Rule{NoncurrentDays: 1, Disabled: true}, versions: "v9 v8", want: ""},
		{rule: Rule{NoncurrentDays: 1, Filter: Filter{Prefix: "other"}}, versions: "v9 v8", want: ""},
		{rule: Rule{NoncurrentDays: 1, Days: 1}, versions: "v9 v8", want: "! 1"},
		{rule: Rule{Days: 1}, versions: "", want: ""},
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
		{rules: nil, key: "k", began: 1, last: 11, want: true},
		{rules: nil, key: "k", began: 1, last: 13, want: false},
		{rules: Rules{{Days: 1}}, key: "k", began: 1, last: 13, want: false},
		{rules: Rules{{UploadDays: 2}}, key: "k", began: 17, last: 19, want: true},
		{rules: Rules{{UploadDays: 2}}, key: "k", began: 18, last: 19, want: false},
		{rules: Rules{{UploadDays: 30}}, key: "k", began: 1, last: 2, want: false},
		{rules: Rules{{UploadDays: 30, Disabled: true}}, key: "k", began: 1, last: 2, want: true},
		{rules: Rules{{UploadDays: 2, Filter: logs}}, key: "log/a", began: 16, last: 19, want: true},
		{rules: Rules{{UploadDays: 2, Filter: logs}}, key: "a", began: 16, last: 19, want: false},
		{rules: Rules{{UploadDays: 30}, {UploadDays: 2, Filter: logs}}, key: "log/a", began: 16, last: 19, want: true},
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
		{fault: "", rules: Rules{{ID: "a", Days: 1}, {ID: "b", Markers: true, NoncurrentDays: 1, NoncurrentKept: 100}}},
		{fault: "", rules: Rules{{Date: at(1, 0).Unix(), Filter: Filter{SizeMax: 1}}}},
		{fault: "0 rules", rules: Rules{}},
		{fault: "1001 rules", rules: slices.Repeat(Rules{{Days: 1}}, RulesMax+1)},
		{fault: "no action", rules: Rules{{ID: "a"}}},
		{fault: "-1 days", rules: Rules{{Days: -1}}},
		{fault: "two rules have the ID", rules: Rules{{ID: "a", Days: 1}, {ID: "a", Days: 2}}},
		{fault: "at most 255", rules: Rules{{ID: strings.Repeat("a", IDMax+1), Days: 1}}},
		{fault: "at midnight", rules: Rules{{Date: at(1, 1).Unix()}}},
		{fault: "one of Days, Date", rules: Rules{{Days: 1, Date: at(1, 0).Unix()}}},
		{fault: "one of Days, Date", rules: Rules{{Days: 1, Markers: true}}},
		{fault: "ExpiredObjectDeleteMarker cannot", rules: Rules{{Markers: true, Filter: Filter{SizeMin: 1}}}},
		{
			fault: "AbortIncompleteMultipartUpload cannot",
			rules: Rules{{UploadDays: 1, Filter: Filter{Tags: tagging.Set{{Key: "a"}}}}},
		},
		{fault: "want 1 to 100", rules: Rules{{NoncurrentKept: 1, Days: 1}}},
		{fault: "want 1 to 100", rules: Rules{{NoncurrentKept: 101, NoncurrentDays: 1}}},
		{fault: "the size range", rules: Rules{{Days: 1, Filter: Filter{SizeMin: 2, SizeMax: 1}}}},
		{fault: "is duplicated", rules: Rules{{Days: 1, Filter: Filter{Tags: tagging.Set{{Key: "a"}, {Key: "a"}}}}}},
	} {
		err := tt.rules.CheckAndAssignIDs()
		if (err == nil) != (tt.fault == "") || (err != nil && (!errors.Is(err, ErrInvalid) ||
			!strings.Contains(err.Error(), tt.fault))) {
			t.Errorf("%.200v: %v, want %q", tt.rules, err, tt.fault)
		}
	}
	named := Rules{{Days: 1}, {ID: "rule-1", Days: 1}, {Days: 1}}
	if err := named.CheckAndAssignIDs(); err != nil || named[0].ID != "rule-2" || named[2].ID != "rule-3" {
		t.Errorf("%v, %v", named, err)
	}
}

func TestString(t *testing.T) {
	r := Rule{
		Days:           1,
		NoncurrentDays: 30,
		NoncurrentKept: 3,
		UploadDays:     2,
		Filter:         Filter{Prefix: "log/", Tags: tagging.Set{{Key: "a", Value: "b"}}, SizeMin: 5},
	}
	const does = "objects expire after 1 day; noncurrent versions expire after 30 days, except the newest 3; " +
		"uploads are aborted after 2 days"
	if r.String() != does || r.Filter.String() != "log/*, a=b, at least 5 bytes" {
		t.Errorf("%v: %v", r.Filter, r)
	}
}
