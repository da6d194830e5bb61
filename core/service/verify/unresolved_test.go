package verify

import "testing"

func TestReportSupersedesOnlyWhatItCovers(t *testing.T) {
	for _, c := range []struct {
		later, earlier Report
		want           bool
	}{
		{later: Report{}, earlier: Report{Bucket: "a"}, want: true},
		{later: Report{Bucket: "a"}, earlier: Report{Bucket: "a", Sample: true}, want: true},
		{later: Report{Sample: true}, earlier: Report{Sample: true}, want: true},
		{later: Report{Bucket: "b"}, earlier: Report{Bucket: "a"}, want: false},
		{later: Report{Bucket: "a"}, earlier: Report{}, want: false},
		{later: Report{Sample: true}, earlier: Report{Bucket: "a"}, want: false},
		{later: Report{Unlisted: 1}, earlier: Report{}, want: false},
	} {
		if got := c.later.supersedes(&c.earlier); got != c.want {
			t.Errorf("%+v supersedes %+v: %v", c.later, c.earlier, got)
		}
	}
}
