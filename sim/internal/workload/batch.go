package workload

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"granary/core/s3/auth"
	"granary/sim/check"
)

// pagesMax is the maximum number of pages of a listing.
const pagesMax = 500

func escapeKey(key string) string { return auth.EscapePath(key) }

// decodeXML parses an XML response. Missing fields stay empty, which the checkers detect.
func decodeXML(document []byte, into any) bool { return xml.Unmarshal(document, into) == nil }

// escapeXML escapes character data.
func escapeXML(s string) string {
	var b strings.Builder
	xml.EscapeText(&b, []byte(s))
	return b.String()
}

// deleteMany deletes several keys in one request. Each deletion is an operation in the history.
func (r *runner) deleteMany(op *Op) {
	var doc strings.Builder
	doc.WriteString("<Delete>")
	at := map[string]int{}
	for _, key := range op.Keys {
		fmt.Fprintf(&doc, "<Object><Key>%s</Key></Object>", escapeXML(key))
		at[key] = r.beginOp(op, check.Op{Kind: check.Delete, Key: key, Size: -1, Note: "delete-many"})
	}
	doc.WriteString("</Delete>")
	ans := r.roundTrip(op, request{method: http.MethodPost, query: "delete="}.withTextBody(doc.String()))
	var x struct {
		Deleted []struct{ Key string }
		Error   []struct{ Key, Code string }
	}
	outcome := map[string]check.Outcome{}
	if ans.outcome == check.OK && decodeXML(ans.xmlBody, &x) {
		for _, d := range x.Deleted {
			outcome[d.Key] = check.OK
		}
		for _, e := range x.Error {
			if e.Code != "OutcomeUnknown" && e.Code != "InternalError" {
				outcome[e.Key] = check.Failed
			}
		}
	}
	for _, key := range op.Keys {
		if ans.outcome != check.OK {
			outcome[key] = ans.outcome
		}
		r.h.Ops[at[key]].Note += " " + ans.name
		r.endOp(at[key], outcome[key])
	}
}

// listObjects reads all pages of a listing and records it in the history.
func (r *runner) listObjects(op *Op) {
	l := &check.Listing{Prefix: op.Prefix, Delimiter: op.Delim, Max: op.Max}
	i := r.beginOp(op, check.Op{Kind: check.List, Size: -1, Listing: l, Note: fmt.Sprintf("list %q", op.Prefix)})
	outcome, token := check.Failed, ""
	for range pagesMax {
		page, ok := r.listPage(op, token)
		if !ok {
			break
		}
		l.Pages = append(l.Pages, page)
		if token = page.Next; !page.Truncated {
			outcome = check.OK
			break
		}
	}
	r.endOp(i, outcome)
}

// listPage reads one page of a listing. Every third operation uses version 1 of ListObjects.
func (r *runner) listPage(op *Op, token string) (page check.ListPage, ok bool) {
	query := ""
	listType := "2"
	marker := ""
	if op.ID%3 == 0 {
		listType = ""
		marker = token
		token = ""
	}
	for _, p := range [][2]string{
		{"continuation-token", token}, {"delimiter", op.Delim}, {"encoding-type", "url"}, {"list-type", listType},
		{"marker", marker}, {"max-keys", strconv.Itoa(op.Max)}, {"prefix", op.Prefix},
	} {
		if p[1] != "" {
			query += "&" + p[0] + "=" + auth.EscapeQuery(p[1])
		}
	}
	page.Call = r.h.Tick()
	ans := r.roundTrip(op, request{method: http.MethodGet, query: query[1:]})
	page.Return = r.h.Tick()
	var x struct {
		XMLName     xml.Name `xml:"ListBucketResult"`
		IsTruncated bool
		NextToken   string `xml:"NextContinuationToken"`
		NextMarker  string
		Contents    []struct {
			Key, ETag string
			Size      int64
		}
		CommonPrefixes []struct{ Prefix string }
	}
	if ans.outcome != check.OK || !decodeXML(ans.xmlBody, &x) {
		return page, false
	}
	for _, c := range x.Contents {
		page.Entries = append(page.Entries, check.ListEntry{
			Key:  unescapeKey(c.Key),
			ETag: unquoteETag(c.ETag),
			Size: c.Size,
		})
	}
	for _, c := range x.CommonPrefixes {
		page.Prefixes = append(page.Prefixes, unescapeKey(c.Prefix))
	}
	page.Truncated, page.Next = x.IsTruncated, cmp.Or(x.NextToken, unescapeKey(x.NextMarker))
	return page, true
}

// unescapeKey decodes a key returned with encoding-type=url. Malformed input is returned unchanged, and then
// matches no key in the history.
func unescapeKey(s string) string {
	if plain, err := url.PathUnescape(s); err == nil {
		return plain
	}
	return s
}

// multipartUpload uploads a value in parts and completes or aborts the upload. The object can become visible
// only after CompleteMultipartUpload is called, so the recorded put begins there.
func (r *runner) multipartUpload(op *Op) {
	id, parts, ok := r.uploadParts(op)
	query := "uploadId=" + auth.EscapeQuery(id)
	complete := request{method: http.MethodPost, key: op.Key, query: query}.withTextBody(parts)
	if !ok || op.Kind == Abort {
		abort := request{method: http.MethodDelete, key: op.Key, query: query}
		if id != "" && r.roundTrip(op, abort).outcome == check.OK && ok {
			r.roundTrip(op.onNextNode(), complete) // must have no effect, even on a node that missed the abort
		}
		r.endOp(r.beginOp(op, op.putHistoryOp()), check.Failed)
		return
	}
	i := r.beginOp(op, op.putHistoryOp())
	ans := r.roundTrip(op, complete)
	if ans.outcome == check.OK {
		var x struct{ ETag string }
		decodeXML(ans.xmlBody, &x)
		ans.Header = http.Header{"Etag": {x.ETag}}
	}
	r.recordPut(i, ans)
	if ans.outcome == check.OK && op.ID%2 == 0 {
		r.roundTrip(op.onNextNode(), complete) // a repeated completion must not write the object again
	}
}

// onNextNode returns the operation with another coordinator.
func (op *Op) onNextNode() *Op {
	next := *op
	next.Node++
	return &next
}

// uploadParts creates a multipart upload, sends its parts and returns the request body that completes it.
func (r *runner) uploadParts(op *Op) (id, document string, ok bool) {
	a := request{method: http.MethodPost, key: op.Key, query: "uploads="}
	a.header = op.setStorageClass(http.Header{idHeader: {strconv.FormatUint(op.ID, 10)}})
	ans := r.roundTrip(op, a)
	var x struct{ UploadId string }
	if ans.outcome != check.OK || !decodeXML(ans.xmlBody, &x) || x.UploadId == "" {
		return "", "", false
	}
	var doc strings.Builder
	doc.WriteString("<CompleteMultipartUpload>")
	v := op.writtenContent()
	for n := range op.Parts {
		off, end := v.partRange(n, op.Parts)
		query := fmt.Sprintf("partNumber=%d&uploadId=%s", n+1, auth.EscapeQuery(x.UploadId))
		part := r.roundTrip(op, request{
			method: http.MethodPut,
			key:    op.Key,
			query:  query,
			signed: "none",
		}.withContentBody(v, off, end))
		if part.outcome != check.OK {
			return x.UploadId, "", false
		}
		fmt.Fprintf(&doc, "<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>",
			n+1, escapeXML(part.Header.Get("Etag")))
	}
	doc.WriteString("</CompleteMultipartUpload>")
	return x.UploadId, doc.String(), true
}
