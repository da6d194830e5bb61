package verify

import "testing"

func TestReportSupersedesOnlyWhatItCovers(t *testing.T) {
	for _, c := range []struct {
		later, earlier Report
		want           bool
	}{
		{Report{}, Report{Bucket: "a"}, true},
		{Report{Bucket: "a"}, Report{Bucket: "a", Sample: true}, true},
		{Report{Sample: true}, Report{Sample: true}, true},
		{Report{Bucket: "b"}, Report{Bucket: "a"}, false},
		{Report{Bucket: "a"}, Report{}, false},
		{Report{Sample: true}, Report{Bucket: "a"}, false},
		{Report{Unlisted: 1}, Report{}, false},
	} {
		if got := c.later.supersedes(&c.earlier); got != c.want {
			t.Errorf("%+v supersedes %+v: %v", c.later, c.earlier, got)
		}
	}
}
