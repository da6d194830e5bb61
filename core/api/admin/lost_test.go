package admin

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/store/block"
	"granary/core/store/block/repair"
)

func TestLostBlocks(t *testing.T) {
	w := newWorld()
	h, other := block.Hash{1}, block.Hash{2}
	w.blocks.lost = []repair.LostBlock{
		{Hash: h, Refs: []block.Ref{{Bucket: bucketID("photos"), Key: "a.jpg"},
			{Bucket: [16]byte{9}, Key: "of a bucket that is gone", Part: 3}}},
		{Hash: other, MarkedLost: true}}
	var got repairapi.LostBlocks
	w.must(t, "GET", "/v1/blocks/lost", "", &got)
	if len(got.Blocks) != 2 || got.Blocks[0].Block != h.String() || got.Blocks[0].MarkedLost ||
		got.Blocks[0].Objects[0] != (repairapi.LostObject{Bucket: "photos", Key: "a.jpg"}) ||
		got.Blocks[0].Objects[1].Part != 3 || !got.Blocks[1].MarkedLost || got.Next != "" {
		t.Errorf("%+v", got)
	}
	w.must(t, "GET", "/v1/blocks/lost?cursor="+h.String(), "", &got)
	if w.blocks.after != h {
		t.Errorf("asked behind %v", w.blocks.after)
	}
	var status statusapi.Status
	w.must(t, "GET", "/v1/status", "", &status)
	if !strings.Contains(status.Warnings.String(), "1 blocks that objects need") {
		t.Errorf("warnings %q", status.Warnings)
	}
	for _, bad := range []string{`{"blocks":["` + h.String() + `"]}`, `{"blocks":[],"yes":true}`,
		`{"blocks":["` + h.String() + `00"],"yes":true}`, `{"blocks":["x"],"yes":true}`} {
		code, text := w.do(t, "POST", "/v1/blocks/mark-lost", bad, nil)
		if code != 400 || w.blocks.gone != nil {
			t.Errorf("%s: %d %s", bad, code, text)
		}
	}
	both := `{"blocks":["` + h.String() + `","` + other.String() + `"],"yes":true}`
	w.blocks.why = []error{nil, errors.New("beta has it")}
	var done repairapi.MarkLostResult
	w.must(t, "POST", "/v1/blocks/mark-lost", both, &done)
	if len(done.Marked) != 1 || done.Marked[0] != h.String() || len(done.Refused) != 1 ||
		done.Refused[0] != (repairapi.RefusedBlock{Block: other.String(), Reason: "beta has it"}) ||
		!w.env.logged(h.String()) {
		t.Errorf("%+v, log %q", done, w.env.lines)
	}
	w.blocks.err = errors.New("beta did not report which blocks it holds")
	var refused route.Error
	code, _ := w.do(t, "POST", "/v1/blocks/mark-lost", both, &refused)
	if code != http.StatusServiceUnavailable || refused.Code != "not_marked_lost" ||
		!strings.Contains(refused.Message, "beta") {
		t.Errorf("%d %+v", code, refused)
	}
}
