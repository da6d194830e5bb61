package driver

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"time"

	"granary/sim/model"
	"granary/sim/model/checker"
	"granary/sim/model/generator"
)

// beginItems records the call of a request for each of the keys.
func (d *Driver) beginItems(id, node int, r model.Request, keys []string) (ops []*checker.Operation) {
	for _, r.Key = range keys {
		ops = append(ops, d.begin(id, node, r))
	}
	return ops
}

// batchOutcome returns the outcome of each write in a batch. One that has failed may have been partly applied.
func batchOutcome(outcome checker.Outcome, code string) checker.Outcome {
	if outcome == checker.Answered && code != "" && code != model.NoSuchBucket {
		return checker.Unknown
	}
	return outcome
}

func (d *Driver) insertBatch(id, node int, requests []itemRequest) (answered bool) {
	var ops []*checker.Operation
	var writes []fields
	for _, r := range requests {
		write := fields{"pk": checker.Folder(r.Key), "sk": path.Base(r.Key), "ct": nil, "v": nil}
		if r.Token != "" {
			write["ct"] = r.Token
		}
		if r.Value != model.Tombstone {
			write["v"] = []byte(r.Value)
		}
		ops, writes = append(ops, d.beginItem(id, node, r)), append(writes, write)
	}

	_, outcome, code := d.exchange(id, node, d.newItemMessage(http.MethodPost, "/"+requests[0].Bucket, writes))
	for _, op := range ops {
		d.end(op, batchOutcome(outcome, code), model.Response{Error: code})
	}
	return outcome == checker.Answered
}

// deleteBatch sends a range of its own for each item, so that the response shows which of them were live. The others
// are recorded with the error NoSuchKey.
func (d *Driver) deleteBatch(id, node int, b *bucket, keys []string) (answered bool) {
	var ranges []fields
	for i, key := range keys {
		sortKey := path.Base(key)
		forms := []fields{{"start": sortKey, "singleItem": true}, {"prefix": sortKey},
			{"start": sortKey, "end": sortKey + "~"}}
		ranges = append(ranges, forms[(node+i)%len(forms)])
		ranges[i]["partitionKey"] = checker.Folder(key)
	}

	ops := d.beginItems(id, node, model.Request{Kind: model.DeleteBatch, Bucket: b.name, Value: model.Tombstone}, keys)
	var results []struct{ DeletedItems int }
	m := d.newItemMessage(http.MethodPost, "/"+b.name+"?delete", ranges)
	_, outcome, code := d.exchangeJSON(id, node, m, &results)
	for i, op := range ops {
		switch {
		case code != "":
			d.end(op, batchOutcome(outcome, code), model.Response{Error: code})
		case len(results) != len(ops) || results[i].DeletedItems > 1:
			d.end(op, outcome, malformed(fmt.Errorf("the counts are %v", results)))
		case results[i].DeletedItems == 0:
			d.end(op, outcome, model.Response{Error: model.NoSuchKey})
		default:
			d.end(op, outcome, model.Response{})
		}
	}
	return outcome == checker.Answered
}

// deleteAllItems deletes the items of all partition keys that have been used.
func (d *Driver) deleteAllItems(id, node int, b *bucket) (answered bool) {
	var keys []string
	for _, p := range b.partitions {
		keys = append(keys, p.keysFrom("")...)
	}
	return len(keys) == 0 || d.deleteBatch(id, node, b, keys)
}

// responsesByKey returns the response for each of the items, which must be among the keys and in their order.
func responsesByKey(items []itemDocument, keys []string) (responses map[string]model.Response, code string) {
	responses = map[string]model.Response{}
	for _, item := range items {
		i := slices.IndexFunc(keys, func(key string) bool { return path.Base(key) == item.SortKey })
		if i < 0 {
			return nil, fmt.Sprintf("the item %q is outside the range, or out of order", item.SortKey)
		}
		responses[keys[i]], keys = item.response(), keys[i+1:]
	}
	return responses, ""
}

// readBatch reads all pages of a search, and records a read of each item in its range.
func (d *Driver) readBatch(s generator.Step, node int, p *partition) (answered bool) {
	keys := p.keysFrom(s.Key)
	search := fields{"partitionKey": p.name, "start": path.Base(s.Key), "tombstones": s.ID%2 == 0}
	if s.Reverse {
		keys = slices.DeleteFunc(p.keysFrom(""), func(key string) bool { return key > s.Key })
		slices.Reverse(keys)
		search["reverse"] = true
	}
	if s.Page > 0 {
		search["limit"] = s.Page
	}

	ops := d.beginItems(s.ID, node, model.Request{Kind: model.ReadBatch, Bucket: p.bucket}, keys)
	items, outcome, code := d.fetchSearch(s.ID, node, p.bucket, search)
	var responses map[string]model.Response
	if code == "" {
		responses, code = responsesByKey(items, keys)
	}
	for _, op := range ops {
		response := responses[op.Key]
		response.Error = code
		d.endItem(p, op, outcome, response)
	}
	return outcome == checker.Answered
}

// fetchSearch returns the items of all pages.
func (d *Driver) fetchSearch(id, node int, bucket string,
	search fields) (items []itemDocument, outcome checker.Outcome, code string) {
	for {
		var pages [1]struct {
			Items     []itemDocument
			More      bool
			NextStart string
		}
		m := d.newItemMessage(http.MethodPost, "/"+bucket+"?search", []fields{search})
		_, outcome, code = d.exchangeJSON(id, node, m, &pages)
		items = append(items, pages[0].Items...)
		if code != "" || !pages[0].More {
			return items, outcome, code
		}
		search["start"] = pages[0].NextStart
	}
}

// readIndex reads all pages of the index.
func (d *Driver) readIndex(id, node int, b *bucket) (answered bool) {
	op := d.begin(id, node, model.Request{Kind: model.ReadIndex, Bucket: b.name})
	var response model.Response
	for start := ""; ; {
		var page struct {
			PartitionKeys []struct {
				PK string
				model.IndexEntry
			}
			More      bool
			NextStart string
		}
		m := d.newItemMessage(http.MethodGet, "/"+b.name+"?limit=3&start="+url.QueryEscape(start), nil)
		_, outcome, code := d.exchangeJSON(id, node, m, &page)
		for _, entry := range page.PartitionKeys {
			entry.PartitionKey = entry.PK
			response.Index = append(response.Index, entry.IndexEntry)
		}
		if code != "" || !page.More {
			response.Error = code
			d.end(op, outcome, response)
			return outcome == checker.Answered
		}
		start = page.NextStart
	}
}

// follower is the state of a client that polls a range. It is a value: steps that run at once continue from the same
// marker as separate clients.
type follower struct {
	marker string
	copies map[string]*checker.Operation // the latest poll of each item, by key
}

// follow polls a range again and again, until the step's Wait has passed and the client has all changes.
func (d *Driver) follow(s generator.Step, node int, p *partition) (answered bool) {
	f := p.followers[s.Key]
	for deadline := d.now() + s.Wait; ; {
		s.Wait = max(0, deadline-d.now()).Round(time.Second)
		more, outcome, code := d.pollRange(s, node, p, &f)
		if outcome != checker.Answered {
			return false
		}

		if code != "" {
			f = follower{}
		}
		p.followers[s.Key] = f
		if code != model.MarkerExpired && (code != "" || (!more && s.Wait == 0)) {
			return true
		}
	}
}

// pollRange sends one poll, applies its response to f, and records the client's copy of each item.
func (d *Driver) pollRange(s generator.Step, node int, p *partition,
	f *follower) (more bool, outcome checker.Outcome, code string) {
	query := fields{"start": path.Base(s.Key), "timeout": int(s.Wait.Seconds())}
	if f.marker != "" {
		query["seenMarker"] = f.marker
	}
	m := d.newItemMessage(http.MethodPost, "/"+p.bucket+"/"+p.name+"?poll_range", query)
	m.Wait = s.Wait

	keys := p.keysFrom(s.Key)
	ops := d.beginItems(s.ID, node, model.Request{Kind: model.PollRange, Bucket: p.bucket}, keys)
	changes := struct {
		SeenMarker string
		Items      []itemDocument
		More       bool
	}{SeenMarker: f.marker}
	_, outcome, code = d.exchangeJSON(s.ID, node, m, &changes)
	var responses map[string]model.Response
	if code == "" || code == model.NotModified {
		responses, code = responsesByKey(changes.Items, keys)
	}

	next := follower{marker: changes.SeenMarker, copies: map[string]*checker.Operation{}}
	maps.Copy(next.copies, f.copies)
	for _, op := range ops {
		op.Basis = f.copies[op.Key]
		response, changed := responses[op.Key]
		switch {
		case code != "":
			d.end(op, outcome, model.Response{Error: code})
			continue
		case !changed && changes.More:
			d.end(op, outcome, model.Response{Error: model.NotModified}) // a later response may have the item
			continue
		case !changed && op.Basis != nil:
			response.Values = op.Basis.Response.Values
		}
		d.endItem(p, op, outcome, response)
		next.copies[op.Key] = op
	}
	*f = next
	return changes.More, outcome, code
}
