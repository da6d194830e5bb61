package driver

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"granary/sim/model"
	"granary/sim/model/checker"
)

// listingPage is a response to ListObjectsV2 or ListObjectVersions.
type listingPage struct {
	IsTruncated           bool
	NextContinuationToken string
	NextKeyMarker         string
	NextVersionIDMarker   string `xml:"NextVersionIdMarker"`
	// Entries keeps versions and delete markers in their order.
	Entries []listingEntry `xml:",any"`
}

type listingEntry struct {
	XMLName   xml.Name
	Key, ETag string
	VersionID string `xml:"VersionId"`
	IsLatest  bool
	Size      int
}

// fetchListing returns the entries of all pages. page is their size, or 0.
func (d *Driver) fetchListing(id, node int, bucket string, kind model.Kind, prefix string,
	page int) (entries []listingEntry, outcome checker.Outcome, code string) {
	target := fmt.Sprintf("/%s?list-type=2&prefix=%s&max-keys=%d", bucket, url.QueryEscape(prefix), cmp.Or(page, 1000))
	if kind == model.ListVersions {
		target = strings.Replace(target, "list-type=2", "versions", 1)
	}
	for position := ""; ; {
		reply, outcome, code := d.exchange(id, node, d.newMessage(http.MethodGet, target+position))
		if code != "" {
			return nil, outcome, code
		}
		var p listingPage
		if err := xml.Unmarshal(reply.Body, &p); err != nil {
			return nil, outcome, malformed(err).Error
		}
		entries = append(entries, slices.DeleteFunc(p.Entries, func(e listingEntry) bool { return e.Key == "" })...)
		if !slices.IsSortedFunc(entries, func(a, b listingEntry) int { return cmp.Compare(a.Key, b.Key) }) {
			return nil, outcome, "the listing is not in the order of its keys"
		}
		if !p.IsTruncated {
			return entries, outcome, ""
		}

		position = "&continuation-token=" + url.QueryEscape(p.NextContinuationToken)
		if kind == model.ListVersions {
			position = "&key-marker=" + url.QueryEscape(p.NextKeyMarker)
			if p.NextVersionIDMarker != "" {
				position += "&version-id-marker=" + url.QueryEscape(p.NextVersionIDMarker)
			}
		}
	}
}

// list records a listing as one operation for each key under the prefix that has been used, or that it shows.
func (d *Driver) list(id, node int, b *bucket, kind model.Kind, prefix string,
	page int) (ops []*checker.Operation, answered bool) {
	request := model.Request{Kind: kind, Bucket: b.name}
	for _, k := range b.keys {
		if request.Key = k.name; strings.HasPrefix(k.name, prefix) {
			ops = append(ops, d.begin(id, node, request))
		}
	}
	call := d.now()
	entries, outcome, code := d.fetchListing(id, node, b.name, kind, prefix, page)

	for _, e := range entries {
		if !slices.ContainsFunc(ops, func(op *checker.Operation) bool { return op.Key == e.Key }) {
			request.Key = e.Key
			op := d.begin(id, node, request)
			op.Call = call
			op.Sent = call
			ops = append(ops, op)
		}
	}
	for _, op := range ops {
		response := model.Response{Error: code}
		for _, e := range entries {
			if e.Key != op.Key {
				continue
			}
			response.Versions = append(response.Versions, model.Version{
				ID:      e.VersionID,
				Marker:  e.XMLName.Local == "DeleteMarker",
				Content: model.Content{ETag: unquote(e.ETag), Size: e.Size},
			})
			if e.IsLatest {
				response.Latest += e.VersionID
			}
		}
		d.end(op, outcome, response)
		d.learn(op)
	}
	return ops, outcome == checker.Answered
}

// deleteObjects sends deletions of one bucket in one request, and records each of them.
func (d *Driver) deleteObjects(id, node int, requests []model.Request) (answered bool) {
	if len(requests) == 0 {
		return true
	}
	var ops []*checker.Operation
	objects := ""
	for _, r := range requests {
		ops = append(ops, d.begin(id, node, r))
		objects += element("Object", element("Key", r.Key)+element("VersionId", r.VersionID))
	}
	m := withDocument(d.newMessage(http.MethodPost, "/"+requests[0].Bucket+"?delete"), "<Delete>%s</Delete>", objects)
	if requests[0].Bypass {
		m.Header.Set("x-amz-bypass-governance-retention", "true")
	}
	reply, outcome, code := d.exchange(id, node, m)

	type result struct {
		Key, Code, Message string
		VersionID          string `xml:"VersionId"`
		DeleteMarker       bool
		MarkerID           string `xml:"DeleteMarkerVersionId"`
	}
	var doc struct {
		Results []result `xml:",any"`
	}
	if code == "" {
		if err := xml.Unmarshal(reply.Body, &doc); err != nil {
			code = malformed(err).Error
		}
	}

	answered = true
	for _, op := range ops {
		i := slices.IndexFunc(doc.Results, func(r result) bool {
			return r.Key == op.Key && r.VersionID == op.VersionID
		})
		switch {
		case code != "":
			d.end(op, outcome, model.Response{Error: code})
		case i < 0:
			d.end(op, outcome, model.Response{Error: "the response omits the key"})
		case doc.Results[i].Code != "":
			outcome, code := classify(0, doc.Results[i].Code, doc.Results[i].Message)
			d.end(op, outcome, model.Response{Error: code})
		case op.VersionID != "":
			d.end(op, outcome, model.Response{})
		default:
			r := doc.Results[i]
			marker := model.Version{ID: cmp.Or(r.MarkerID, model.Null), Marker: r.DeleteMarker}
			d.end(op, outcome, model.Response{Version: marker})
		}
		d.learn(op)
		answered = answered && op.Outcome == checker.Answered
	}
	return answered
}

// emptyBucket deletes all items, and all versions that a listing shows, as "aws s3 rb --force" would.
func (d *Driver) emptyBucket(id, node int, b *bucket) (answered bool) {
	listed, answered := d.list(id, node, b, model.ListVersions, "", 0)
	answered = d.deleteAllItems(id, node, b) && answered
	var deletions []model.Request
	for _, op := range listed {
		for _, v := range op.Response.Versions {
			r := model.Request{Kind: model.DeleteObject, Bucket: b.name, Key: op.Key, VersionID: v.ID, Bypass: true}
			same := func(o model.Request) bool { return o.Key == r.Key && o.VersionID == v.ID }
			if !slices.ContainsFunc(deletions, same) {
				deletions = append(deletions, r)
			}
		}
	}
	d.cluster.Sleep(1)
	for batch := range slices.Chunk(deletions, 1000) {
		answered = d.deleteObjects(id, node, batch) && answered
	}
	return answered
}
