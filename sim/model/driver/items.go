package driver

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"

	"granary/sim/model"
	"granary/sim/model/checker"
	"granary/sim/model/generator"
)

const tokenHeader = "X-Garage-Causality-Token"

// partition is what the clients remember about a partition key.
type partition struct {
	bucket, name string
	// tokens has the operations that have returned a token, by the key of their item. The lists end with the latest.
	tokens map[string][]*checker.Operation
	// followers has the latest state of a client that polls a range, by the key of the range's first item.
	followers map[string]follower
}

// partitionOf returns the partition of an item's key.
func (b *bucket) partitionOf(key string) *partition {
	name := checker.Folder(key)
	i := slices.IndexFunc(b.partitions, func(p *partition) bool { return p.name == name })
	if i >= 0 {
		return b.partitions[i]
	}
	p := &partition{
		bucket:    b.name,
		name:      name,
		tokens:    map[string][]*checker.Operation{},
		followers: map[string]follower{},
	}
	b.partitions = append(b.partitions, p)
	return p
}

// keysFrom returns the keys of the partition's items, from the given one on. The empty key selects all.
func (p *partition) keysFrom(first string) (keys []string) {
	for _, sortKey := range generator.SortKeys() {
		if key := p.name + "/" + sortKey; key >= first {
			keys = append(keys, key)
		}
	}
	return keys
}

// itemRequest is a request for an item, with the operation that has returned its token or marker.
type itemRequest struct {
	model.Request
	basis *checker.Operation
}

// prepareItems is prepare for the steps of K2V.
func (d *Driver) prepareItems(b *bucket, s generator.Step) attempt {
	p := b.partitionOf(s.Key)
	switch s.Kind {
	case model.InsertBatch:
		var requests []itemRequest
		for _, s.Key = range p.keysFrom(s.Key) {
			requests = append(requests, p.resolve(s))
		}
		return func(node int) bool { return d.insertBatch(s.ID, node, requests) }
	case model.DeleteBatch:
		return func(node int) bool { return d.deleteBatch(s.ID, node, b, p.keysFrom(s.Key)) }
	case model.ReadBatch:
		return func(node int) bool { return d.readBatch(s, node, p) }
	case model.PollRange:
		return func(node int) bool { return d.follow(s, node, p) }
	}
	r := p.resolve(s)
	return func(node int) bool { return d.sendItemRequest(s, node, p, r) }
}

// resolve turns a step into a request for one item. If no token is known, If-Match becomes If-None-Match, and a poll
// becomes a read.
func (p *partition) resolve(s generator.Step) itemRequest {
	r := itemRequest{Request: model.Request{Kind: s.Kind, Bucket: p.bucket, Key: s.Key}}
	switch {
	case s.Kind == model.DeleteItem, s.Kind == model.InsertBatch && s.ID%4 == 0: // some batches delete
		r.Value = model.Tombstone
	case s.Kind == model.InsertItem, s.Kind == model.InsertBatch:
		r.Value = fmt.Sprint("v", s.ID, path.Base(s.Key))
	}

	if rank := max(s.Token, s.Match); rank > 0 {
		r.basis, _ = byRank(p.tokens[s.Key], rank)
	}
	switch {
	case r.basis == nil && s.Kind == model.PollItem:
		r.Kind = model.ReadItem
	case r.basis == nil:
		r.IfNoneMatch = s.Match != 0
	case s.Match > 0:
		r.IfMatch = r.basis.Response.Token
	default:
		r.Token = r.basis.Response.Token
	}
	return r
}

// newItemMessage returns a request of the owner to the K2V endpoint. document, unless it is nil, is sent as JSON.
func (d *Driver) newItemMessage(method, target string, document any) Message {
	m := d.newMessage(method, target)
	m.API = K2V
	if document != nil {
		m.Body, _ = json.Marshal(document) // the documents consist of strings, numbers and booleans
	}
	return m
}

// exchangeJSON is like exchange, and decodes the body of a response with the status 200 into result.
func (d *Driver) exchangeJSON(id, node int, m Message, result any) (reply Reply, outcome checker.Outcome, code string) {
	reply, outcome, code = d.exchange(id, node, m)
	switch reply.Status {
	case http.StatusNotModified:
		code = model.NotModified
	case http.StatusOK:
		if err := json.Unmarshal(reply.Body, result); err != nil {
			code = malformed(err).Error
		}
	}
	return reply, outcome, code
}

func (d *Driver) beginItem(id, node int, r itemRequest) *checker.Operation {
	op := d.begin(id, node, r.Request)
	op.Basis = r.basis
	return op
}

// endItem records the result of a request, and remembers its token.
func (d *Driver) endItem(p *partition, op *checker.Operation, outcome checker.Outcome, response model.Response) {
	d.end(op, outcome, response)
	if response.Token != "" {
		p.tokens[op.Key] = append(p.tokens[op.Key], op)
	}
}

// itemDocument is an item in a response.
type itemDocument struct {
	SortKey string   `json:"sk"`
	Token   string   `json:"ct"`
	Values  [][]byte `json:"v"`
}

func (item itemDocument) response() model.Response {
	response := model.Response{Token: item.Token}
	for _, v := range item.Values {
		if v == nil {
			v = []byte(model.Tombstone)
		}
		response.Values = append(response.Values, string(v))
	}
	slices.Sort(response.Values)
	return response
}

// sendItemRequest sends a request for a single item, and records it.
func (d *Driver) sendItemRequest(s generator.Step, node int, p *partition, r itemRequest) (answered bool) {
	m := d.newItemMessage(http.MethodGet, "/"+r.Bucket+"/"+p.name+"?sort_key="+path.Base(r.Key), nil)
	switch r.Kind {
	case model.InsertItem:
		m.Method, m.Body = http.MethodPut, []byte(r.Value)
	case model.DeleteItem:
		m.Method = http.MethodDelete
	case model.PollItem:
		m.Target += fmt.Sprintf("&causality_token=%s&timeout=%.0f", url.QueryEscape(r.Token), s.Wait.Seconds())
		m.Wait = s.Wait
	}
	switch {
	case r.IfNoneMatch:
		m.Header.Set("If-None-Match", "*")
	case r.IfMatch != "":
		m.Header.Set("If-Match", r.IfMatch)
	case r.Token != "" && r.Kind != model.PollItem:
		m.Header.Set(tokenHeader, r.Token)
	}

	op := d.beginItem(s.ID, node, r)
	var item itemDocument
	reply, outcome, code := d.exchangeJSON(s.ID, node, m, &item.Values)
	response := model.Response{Error: code}
	if code == "" {
		item.Token = reply.Header.Get(tokenHeader)
		response = item.response()
	}
	d.endItem(p, op, outcome, response)
	return outcome == checker.Answered
}

// readItems reads all items of a bucket. At rest it also ends each client's series of polls, and reads the index. It
// stops at the first request that is not answered.
func (d *Driver) readItems(b *bucket, persist persistence) (answered bool) {
	answered = true
	var tasks []func()
	for _, p := range b.partitions {
		tasks = append(tasks, d.cluster.Go(func() {
			for _, s := range p.finalSteps(d.atRest) {
				s.ID = d.newID()
				if !answered || !persist(d.prepareItems(b, s)) {
					answered = false
				}
			}
		}))
	}
	waitAll(tasks)
	if !answered || !d.atRest || len(b.partitions) == 0 {
		return answered
	}
	id := d.newID()
	return persist(func(node int) bool { return d.readIndex(id, node, b) })
}

// finalSteps returns the steps that read the partition's items in every way.
func (p *partition) finalSteps(atRest bool) []generator.Step {
	keys := p.keysFrom("")
	steps := []generator.Step{{Kind: model.ReadBatch, Key: keys[0]}}
	for _, key := range keys {
		if len(p.tokens[key]) > 0 {
			steps = append(steps, generator.Step{Kind: model.ReadItem, Key: key})
		}
		if _, followed := p.followers[key]; followed && atRest {
			steps = append(steps, generator.Step{Kind: model.PollRange, Key: key})
		}
	}
	return steps
}
