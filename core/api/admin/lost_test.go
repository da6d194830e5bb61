package admin_test

import (
	"encoding/xml"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/route"
	"granary/core/store/block"
)

// storeCorrupt uploads content to an S3 target, and corrupts all replicas of its block.
func (w *cluster) storeCorrupt(target, fill string) block.Hash {
	content := strings.Repeat(fill, 100_000)
	w.must("PUT", s3Path(target), content, nil)
	w.wait(time.Second)
	hash := block.HashOf([]byte(content))
	for _, m := range w.Machines {
		m.Disk.FlipBit(hash, 999)
	}
	return hash
}

func TestLostBlocks(t *testing.T) {
	w := newCluster(t)
	var upload struct{ UploadId string }
	w.check(xml.Unmarshal([]byte(w.must("POST", s3Path("/photos/b.jpg?uploads"), "", nil)), &upload))
	a := w.storeCorrupt("/photos/a.jpg", "a").String()
	b := w.storeCorrupt("/photos/b.jpg?partNumber=3&uploadId="+upload.UploadId, "b").String()
	for w.at = range w.Machines {
		w.must("POST", "/v1/scrub", "", nil)
	}
	w.wait(time.Minute)
	w.at = 0

	lost := map[string]repairapi.LostBlock{
		a: {Block: a, Objects: []repairapi.LostObject{{Bucket: "photos", Key: "a.jpg"}}},
		b: {Block: b, Objects: []repairapi.LostObject{{Bucket: "photos", Key: "b.jpg", Part: 3}}},
	}
	expectList := func(query string, want ...repairapi.LostBlock) {
		t.Helper()
		var got repairapi.LostBlocks
		w.must("GET", "/v1/blocks/lost"+query, "", &got)
		if d := cmp.Diff(repairapi.LostBlocks{Blocks: want}, got); d != "" {
			t.Errorf("lost blocks%s (-want +got):\n%s", query, d)
		}
	}
	first, second := lost[min(a, b)], lost[max(a, b)]
	expectList("?cursor="+first.Block, second)
	if s := w.status(); !strings.Contains(s.Warnings.String(), "2 blocks that objects need") {
		t.Errorf("warnings %q", s.Warnings)
	}
	for _, bad := range []string{`{"blocks":["` + a + `"]}`, `{"blocks":[],"yes":true}`,
		`{"blocks":["` + a + `00"],"yes":true}`, `{"blocks":["x"],"yes":true}`} {
		if code, text := w.do("POST", "/v1/blocks/mark-lost", bad, nil); code != 400 {
			t.Errorf("%s: %d %s", bad, code, text)
		}
	}
	expectList("", first, second)

	content := strings.Repeat("c", 100_000)
	w.must("PUT", s3Path("/photos/c.jpg"), content, nil)
	intact := block.HashOf([]byte(content)).String()
	both := `{"blocks":["` + first.Block + `","` + intact + `"],"yes":true}`
	var done repairapi.MarkLostResult
	w.must("POST", "/v1/blocks/mark-lost", both, &done)
	if !slices.Equal(done.Marked, []string{first.Block}) || len(done.Refused) != 1 || done.Refused[0].Block != intact ||
		done.Refused[0].Reason == "" || !strings.Contains(w.log.String(), "block marked lost") {
		t.Errorf("%+v, log:\n%s", done, &w.log)
	}
	w.wait(time.Second)
	first.MarkedLost = true
	expectList("", first, second)

	var refused route.Error
	code, _ := w.stopOthers().do("POST", "/v1/blocks/mark-lost", both, &refused)
	if code != 503 || refused.Code != "not_marked_lost" || !strings.Contains(refused.Message, "there") {
		t.Errorf("with a node offline: %d %+v", code, refused)
	}
}
