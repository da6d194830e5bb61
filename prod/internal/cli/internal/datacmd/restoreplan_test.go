package datacmd

import (
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/core/store/object/model"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/system/sched"
	"granary/sim/testtier"
)

// parseListing returns a version listing from entries such as "b@5<a@3". That is a version of the key b, which was
// written fifth and replaced the third, a version of a. "a@6x" is a delete marker, and "a@6r" that of a rename. Ten
// writes share each second.
func parseListing(text string) (all []s3client.Version) {
	parse := func(entry string) (former s3client.FormerVersion, kind string) {
		key, rest, _ := strings.Cut(entry, "@")
		var n byte
		fmt.Sscanf(rest, "%d%s", &n, &kind)
		id := base64.RawURLEncoding.EncodeToString(slices.Repeat([]byte{n}, 16))
		return s3client.FormerVersion{Key: key, VersionId: id, LastModified: time.UnixMilli(int64(n) * 100)}, kind
	}
	for entry := range strings.FieldsSeq(text) {
		chain := strings.Split(entry, "<")
		own, kind := parse(chain[0])
		v := s3client.Version{
			Key:            own.Key,
			VersionId:      own.VersionId,
			LastModified:   own.LastModified,
			ETag:           chain[0],
			IsRenamed:      kind == "r",
			FormerVersions: &s3client.FormerVersions{},
		}
		if kind != "" {
			v.XMLName = xml.Name{Local: "DeleteMarker"}
		}
		for _, entry := range slices.Backward(chain[1:]) {
			former, _ := parse(entry)
			former.LastModified = former.LastModified.Truncate(time.Second)
			v.FormerVersions.All = append(v.FormerVersions.All, former)
		}
		all = append(all, v)
	}
	return all
}

func TestRestoreResolvesMilliseconds(t *testing.T) {
	histories := buildHistories(parseListing("a@30 a@29 a@21 a@20"), keyScope{"", true})
	for seconds, want := range map[string]string{"02": "a@29", "02.000": "a@20", "02.100": "a@21", "02.899": "a@21"} {
		text := "1970-01-01 00:00:" + seconds
		at, err := app.ParsePastTime(text, time.Now())
		if got := planRestore(histories, lastIncludedTime(text, at)).copies["a"]; err != nil || got.ETag != want {
			t.Errorf("%s: got %v, %v, want %s", text, got, err, want)
		}
	}
}

// TestPlanRestore restores the state after the writes up to number 29.
func TestPlanRestore(t *testing.T) {
	for _, c := range []struct{ name, prefix, listing, want string }{
		{"unchanged", "", "a@21 a@20 b@40x b@30 b@10x", ""},
		{"overwritten or deleted", "", "a@30 a@29 a@10 b@30x b@10", "a=a@29 b=b@10"},
		{"new, or expired", "", "a@30 b@30 b@20x b@10", "newer:a newer:b"},
		{"renamed", "", "a@31r a@10 b@30<a@11", "a=b@30 newer:b"},
		{"renamed twice and overwritten", "", "a@31r b@41r c@50 c@40<b@30<a@10", "a=c@40 newer:c"},
		{"renamed before and after", "", "c@40<b@20<a@10", "b=c@40 newer:c"},
		{"renamed before", "", "a@21r a@10 b@20<a@11", ""},
		{"renamed at that moment", "", "a@30r a@10 b@29<a@11", "a=b@29"},
		{"renamed back", "", "a@40<b@30<a@10 a@31r b@41r", ""},
		{"renamed over another file", "", "b@30<a@10 b@11", "a=b@30 b=b@11"},
		{"edited afterwards and renamed", "", "a@41r a@10 b@40<a@30", "a=a@10 newer:b"},
		{"renamed out of the prefix", "a", "b@30<a@10", "a=b@30"},
		{"renamed into the prefix", "b", "b@30<a@10", "protected:b"},
		{"interrupted before the marker", "", "a@11 b@30<a@11", "protected:b"},
		{"interrupted after the marker", "", "a@31r a@10 b@30<a@10", "a=a@10 protected:b"},
		{"renamed without a record", "", "a@31r a@10 b@30 c@33r", "protected:b unknown:a unknown:c"},
		{"edited and renamed without a record", "", "a@41r a@30 a@10 b@40", "a=a@10 newer:b"},
		{"restored from the trash", "", "a@40<a@11 a@30 a@10 b@41<b@12 b@13", "b=b@13"},
	} {
		scope := keyScope{c.prefix, true}
		p := planRestore(buildHistories(parseListing(c.listing), scope), time.UnixMilli(2900))
		var got []string
		for key, v := range p.copies {
			got = append(got, key+"="+v.ETag)
		}
		for key, oldKey := range p.newer {
			got = append(got, map[bool]string{true: "newer:", false: "protected:"}[p.mayDelete(key, nil)]+key)
			if oldKey != "" && p.mayDelete(key, map[string]string{oldKey: "failed"}) {
				t.Errorf("%s: %s may be deleted although %s was not restored", c.name, key, oldKey)
			}
		}
		for key := range p.unknown {
			got = append(got, "unknown:"+key)
		}
		slices.Sort(got)
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestSelectHidingMarkers(t *testing.T) {
	all := parseListing("current@21 current@20x deleted@22x deleted@21x deleted@20 earlier@11x earlier@10 lone@20x " +
		"renamed@22x renamed@21r renamed@10 reused@22r reused@20x reused@10")
	markers, skipped := selectHidingMarkers(all, time.Unix(2, 0))
	if len(markers) != 2 || len(markers["deleted"]) != 2 || len(markers["reused"]) != 2 ||
		fmt.Sprint(skipped) != "{[renamed] [lone]}" {
		t.Errorf("the markers are %v, and %v were skipped", markers, skipped)
	}

	// Another file had the name for a while. Its rename is not the date of the deletion, and its marker must not be
	// the one that an interrupted command leaves.
	all = parseListing("earlier@22r earlier@11x earlier@10 recent@23x recent@22r recent@20x recent@10")
	markers, _ = selectHidingMarkers(all, time.Unix(2, 0))
	want := []string{all[4].VersionId, all[5].VersionId, all[3].VersionId}
	if len(markers) != 1 || !slices.Equal(markers["recent"], want) {
		t.Errorf("the markers are %v, want only %v", markers, want)
	}
}

// TestListingWithLongFormerKeys checks that members cannot make a place unlistable by renaming its files.
func TestListingWithLongFormerKeys(t *testing.T) {
	testtier.SkipSlow(t)
	key := strings.Repeat("%01", 1024)
	former := "<FormerVersion><FormerKey>" + key + "</FormerKey></FormerVersion>"
	entry := "<Version><Key>" + key + "</Key>" + strings.Repeat(" ", 2<<10) + "<FormerVersions>" +
		strings.Repeat(former, model.FormerVersionsMax) + "</FormerVersions></Version>"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<ListVersionsResult>", strings.Repeat(entry, 1000), "</ListVersionsResult>")
	}))
	defer server.Close()

	b := s3client.Bucket{
		Env:      sched.New(rt.NodeID{}, sched.Options{}),
		HTTP:     server.Client(),
		Endpoint: server.URL,
		Name:     "place",
	}
	if all, err := listVersions(t.Context(), &b, keyScope{isPrefix: true}); len(all) != 1000 || err != nil {
		t.Errorf("%d versions, %v", len(all), err)
	}
}
