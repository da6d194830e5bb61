package k2vtest

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/api/k2v/client"
)

// expectError checks that a request failed with the given status, code and message text.
func (s *suiteRunner) expectError(what string, status int, code, text string, err error) {
	s.t.Helper()
	var e *client.Error
	if !errors.As(err, &e) || e.Status != status || e.Code != code || !strings.Contains(e.Message, text) {
		s.t.Errorf("%s: %v; want %d %s with %q", what, err, status, code, text)
	}
}

// expectSuccess checks that a request succeeded.
func (s *suiteRunner) expectSuccess(what string, err error) {
	s.t.Helper()
	if err != nil {
		s.t.Errorf("%s: %v", what, err)
	}
}

func singleInsertion(pk, sk string, v client.Value) []client.BatchWrite {
	return []client.BatchWrite{{PK: pk, SK: sk, Value: v}}
}

// checkKeyLimits checks that keys of the maximum length work, and that every operation rejects longer keys.
func checkKeyLimits(s *suiteRunner) {
	ctx, c := s.w.Ctx, s.w.Client
	most := strings.Repeat("k", 1024)
	over := strings.Repeat("k", 1025)
	x := client.Value("x")
	_, err := c.Insert(ctx, most, most, "", x)
	s.expectSuccess("the longest keys", err)
	item, err := c.Read(ctx, most, most)
	if err != nil || string(item.Values[0]) != "x" {
		s.t.Errorf("under the longest keys: %q, %v", item.Values, err)
	}

	search := func(q client.Search) error { _, err := c.ReadBatch(ctx, []client.Search{q}); return err }
	remove := func(q client.DeleteRange) error { _, err := c.DeleteBatch(ctx, []client.DeleteRange{q}); return err }
	list := func(q client.Search) error { _, err := c.ReadIndex(ctx, q); return err }
	follow := func(q client.Search) error { _, err := c.PollRange(ctx, q, "", time.Second); return err }
	insert := func(pk, sk string, v client.Value) error { _, err := c.Insert(ctx, pk, sk, "", v); return err }
	read := func(pk, sk string) error { _, err := c.Read(ctx, pk, sk); return err }
	poll := func(pk, sk string) error { _, err := c.Poll(ctx, pk, sk, "", time.Second); return err }

	for _, tt := range []struct {
		what, field string
		err         error
	}{
		{what: "ReadItem", field: "partition key", err: read(over, "a")}, {
			what:  "ReadItem",
			field: "sort key",
			err:   read("a", over),
		},
		{what: "PollItem", field: "partition key", err: poll(over, "a")}, {
			what:  "PollItem",
			field: "sort key",
			err:   poll("a", over),
		},
		{what: "InsertItem", field: "partition key", err: insert(over, "a", x)},
		{what: "InsertItem", field: "sort key", err: insert("a", over, x)},
		{what: "DeleteItem", field: "partition key", err: insert(over, "a", nil)},
		{what: "DeleteItem", field: "sort key", err: insert("a", over, nil)},
		{what: "InsertBatch", field: "[0].pk", err: c.InsertBatch(ctx, singleInsertion(over, "a", x))},
		{what: "InsertBatch", field: "[0].sk", err: c.InsertBatch(ctx, singleInsertion("a", over, x))},
		{what: "ReadIndex", field: "prefix", err: list(client.Search{Prefix: over})},
		{what: "ReadIndex", field: "start", err: list(client.Search{Start: over})},
		{what: "ReadIndex", field: "end", err: list(client.Search{End: over})},
		{what: "ReadBatch", field: "[0].partitionKey", err: search(client.Search{PK: over})},
		{what: "ReadBatch", field: "[0].prefix", err: search(client.Search{PK: "a", Prefix: over})},
		{what: "ReadBatch", field: "[0].start", err: search(client.Search{PK: "a", Start: over, SingleItem: true})},
		{what: "ReadBatch", field: "[0].end", err: search(client.Search{PK: "a", End: over})},
		{what: "DeleteBatch", field: "[0].partitionKey", err: remove(client.DeleteRange{PK: over})},
		{what: "DeleteBatch", field: "[0].prefix", err: remove(client.DeleteRange{PK: "a", Prefix: over})},
		{
			what:  "DeleteBatch",
			field: "[0].start",
			err: remove(client.DeleteRange{
				PK:         "a",
				Start:      over,
				SingleItem: true,
			}),
		},
		{what: "PollRange", field: "partition key", err: follow(client.Search{PK: over})},
		{what: "PollRange", field: "prefix", err: follow(client.Search{PK: "a", Prefix: over})},
	} {
		s.expectError(tt.what+" with a long "+tt.field, 400, "InvalidRequest", tt.field+": 1025 bytes", tt.err)
	}

	s.coverage.markCovered("limit/pk", "limit/sk")
}

// checkValueLimits checks that a value of the maximum size works, and that larger values and writes that
// overfill an item are rejected.
func checkValueLimits(s *suiteRunner) {
	ctx, c := s.w.Ctx, s.w.Client
	over := make(client.Value, 1<<20+1)
	most := over[1:]
	insert := func(token client.CausalityToken, v client.Value) error {
		_, err := c.Insert(ctx, "limits", "big", token, v)
		return err
	}

	s.expectError("a value of 1 MiB and a byte", 400, "InvalidRequest", "value: more than 1048576 bytes",
		insert("", over))
	s.expectError("such a value in a batch", 400, "InvalidRequest", "1048577 bytes; at most 1048576",
		c.InsertBatch(ctx, singleInsertion("limits", "big", over)))
	s.expectSuccess("a value of 1 MiB", insert("", most))
	s.coverage.markCovered("limit/value")

	_, err := c.InsertIf(ctx, "limits", "if", client.Condition{Absent: true}, over[:128<<10+1])
	s.expectError("a value of 128 KiB and a byte under a condition", 400, "InvalidRequest", "at most 131072", err)
	_, err = c.InsertIf(ctx, "limits", "if", client.Condition{Absent: true}, over[:128<<10])
	s.expectSuccess("a value of 128 KiB under a condition", err)
	s.coverage.markCovered("limit/condition")

	s.expectError("a concurrent value of 1 MiB", 409, "ItemFull", "causality token", insert("", most))
	item, err := c.Read(ctx, "limits", "big")
	if err != nil || len(item.Values) != 1 || len(item.Values[0]) != 1<<20 {
		s.t.Errorf("the full item has %d values, %v", len(item.Values), err)
	}
	s.expectSuccess("a superseding value of 1 MiB", insert(item.Token, most))
	s.coverage.markCovered("limit/full-bytes")

	again := make([]client.Search, 65)
	for i := range again {
		again[i] = client.Search{PK: "limits", Start: "big", SingleItem: true}
	}
	_, err = c.ReadBatch(ctx, again)
	s.expectError("searches that find 65 MiB", 400, "InvalidRequest", "exceed 67108864 bytes", err)
	s.coverage.markCovered("limit/answer")

	var many []client.BatchWrite
	for i := range 1001 {
		many = append(many, singleInsertion("limits", "many", client.Value(fmt.Sprint(i)))...)
	}
	s.expectError("1,001 values of one item", 409, "ItemFull", "at most 1000", c.InsertBatch(ctx, many))
	s.expectSuccess("1,000 values of one item", c.InsertBatch(ctx, many[:1000]))
	s.coverage.markCovered("limit/full-values")
}

// checkBatchLimits checks the limits on the length of each kind of batch, on the request body and on poll
// markers.
func checkBatchLimits(s *suiteRunner) {
	ctx, c := s.w.Ctx, s.w.Client
	const over = 10_001
	insertions := make([]client.BatchWrite, over)
	searches := make([]client.Search, over)
	deletions := make([]client.DeleteRange, over)
	for i := range over {
		insertions[i] = client.BatchWrite{PK: "nothing", SK: fmt.Sprint(i), Value: client.Value("x")}
		searches[i].PK, deletions[i].PK = "nothing", "nothing"
	}

	s.expectError("an InsertBatch of 10,001", 400, "InvalidRequest", "more than 10000 writes",
		c.InsertBatch(ctx, insertions))
	_, err := c.ReadBatch(ctx, searches)
	s.expectError("a ReadBatch of 10,001", 400, "InvalidRequest", "more than 10000 searches", err)
	_, err = c.DeleteBatch(ctx, deletions)
	s.expectError("a DeleteBatch of 10,001", 400, "InvalidRequest", "more than 10000 searches", err)
	found, err := c.ReadBatch(ctx, searches[:1])
	if err != nil || len(found[0].Items) > 0 {
		s.t.Errorf("after a rejected batch: %+v, %v", found, err)
	}

	// The server responds before the body is sent.
	header := http.Header{"Expect": {"100-continue"}}
	a, err := c.DoRaw(ctx, "POST", "/bucket", header, make([]byte, 32<<20+1))
	if err != nil || a.Status != 400 || !strings.Contains(string(a.Body), "body: more than 33554432 bytes") {
		s.t.Errorf("a body of 32 MiB and a byte: %d %s, %v", a.Status, a.Body, err)
	}
	s.coverage.markCovered("limit/body")

	_, err = c.PollRange(ctx, client.Search{PK: "nothing"}, strings.Repeat("A", 3<<20), time.Second)
	s.expectError("a marker of more than 2 MiB", 400, "InvalidRequest", "seenMarker: 3145728 bytes", err)
	s.coverage.markCovered("limit/marker")
}

// checkPagination checks that a batch of the maximum size works, and that its items and the index can be read
// page by page. A client that began polling the partition before the batch receives all the items.
func checkPagination(s *suiteRunner) {
	ctx, c := s.w.Ctx, s.w.Client
	const page = 1500
	most := 10_000
	if s.w.HasRealClock {
		most = 2000
	}
	before, err := c.PollRange(ctx, client.Search{PK: "pages"}, "", time.Second)
	s.expectSuccess("a marker for an empty partition", err)

	items, keys := make([]client.BatchWrite, most), make([]client.BatchWrite, page+1)
	for i := range items {
		items[i] = client.BatchWrite{PK: "pages", SK: fmt.Sprintf("%05d", i), Value: client.Value("x")}
	}
	for i := range keys {
		keys[i] = client.BatchWrite{PK: fmt.Sprintf("pages/%05d", i), SK: "x", Value: client.Value("x")}
	}
	s.expectSuccess(fmt.Sprint("a batch of ", most), c.InsertBatch(ctx, items))
	s.coverage.markCovered("limit/batch")
	s.expectSuccess("a batch of 1,501 partition keys", c.InsertBatch(ctx, keys))
	s.w.FlushIndex()

	found, err := c.ReadBatch(ctx, []client.Search{{PK: "pages"}, {PK: "pages", Limit: page}})
	if err != nil || len(found[0].Items) != most || found[0].More {
		s.t.Errorf("without limit: %d, %v", len(found[0].Items), err)
	}
	if err != nil || len(found[1].Items) != page || found[1].NextStart != "01500" || !found[1].More {
		s.t.Errorf("the first page: %d, %q, %v", len(found[1].Items), found[1].NextStart, err)
	}

	index, err := c.ReadIndex(ctx, client.Search{Prefix: "pages/"})
	if err != nil || len(index.Partitions) != page+1 || index.More {
		s.t.Errorf("the index without limit: %d, %v", len(index.Partitions), err)
	}
	index, err = c.ReadIndex(ctx, client.Search{Prefix: "pages/", Limit: page})
	if err != nil || len(index.Partitions) != page || index.NextStart != "pages/01500" || !index.More {
		s.t.Errorf("the first page of the index: %d, %q, %v", len(index.Partitions), index.NextStart, err)
	}

	checkLargePages(s)
	s.coverage.markCovered("limit/page")

	received := map[string]bool{}
	for news := before; ; {
		news, err = c.PollRange(ctx, client.Search{PK: "pages"}, news.Marker, time.Minute)
		if err != nil {
			s.t.Errorf("a lagging poller: %v", err)
			break
		}
		for _, item := range news.Items {
			received[item.SortKey] = true
		}
		if !news.More {
			break
		}
	}
	if len(received) != most {
		s.t.Errorf("a lagging poller received %d of %d items", len(received), most)
	}
	s.coverage.markCovered("range/lagging")
}

// checkLargePages checks that a search without a limit stops at 8 MiB and returns the start of the next page.
// It may stop earlier if it runs out of time.
func checkLargePages(s *suiteRunner) {
	ctx, c := s.w.Ctx, s.w.Client
	const most = 12
	for i := range most {
		_, err := c.Insert(ctx, "large", fmt.Sprintf("%02d", i), "", make(client.Value, 1<<20))
		s.expectSuccess("a value of 1 MiB", err)
	}

	var sizes []int
	total := 0
	for start, more := "", true; more; {
		found, err := c.ReadBatch(ctx, []client.Search{{PK: "large", Start: start}})
		if err != nil {
			s.t.Errorf("page %d: %v", len(sizes), err)
			return
		}
		sizes = append(sizes, len(found[0].Items))
		start = found[0].NextStart
		more = found[0].More
		total += len(found[0].Items)
	}
	if total != most || slices.Max(sizes) > 7 {
		s.t.Errorf("pages of %v items of 1 MiB, want %d in pages of at most 7", sizes, most)
	}
}

// checkWithoutQuorum checks that every operation fails with the appropriate error when the other replicas are
// unreachable.
func checkWithoutQuorum(s *suiteRunner) {
	ctx, c := s.w.Ctx, s.w.Client
	token, err := c.Insert(ctx, "alone", "a", "", client.Value("x"))
	s.expectSuccess("an item", err)
	news, err := c.PollRange(ctx, client.Search{PK: "alone"}, "", time.Second)
	s.expectSuccess("a marker", err)

	s.w.IsolateNode()
	asks := []struct {
		what, row string
		ask       func() error
		err       error
	}{
		{what: "ReadItem", row: "read", ask: func() error { _, err := c.Read(ctx, "alone", "a"); return err }},
		{what: "ReadIndex", row: "read", ask: func() error { _, err := c.ReadIndex(ctx, client.Search{}); return err }},
		{
			what: "ReadBatch",
			row:  "read",
			ask: func() error {
				_, err := c.ReadBatch(ctx, []client.Search{{PK: "alone"}})
				return err
			},
		},
		{
			what: "InsertItem",
			row:  "write",
			ask: func() error {
				_, err := c.Insert(ctx, "alone", "b", "", client.Value("x"))
				return err
			},
		},
		{
			what: "DeleteItem",
			row:  "write",
			ask: func() error {
				_, err := c.Insert(ctx, "alone", "c", "", nil)
				return err
			},
		},
		{
			what: "InsertBatch",
			row:  "write",
			ask: func() error {
				return c.InsertBatch(ctx, append(singleInsertion("alone", "d", client.Value("x")),
					singleInsertion("else", "d", nil)...))
			},
		},
		{
			what: "DeleteBatch",
			row:  "write",
			ask: func() error {
				_, err := c.DeleteBatch(ctx, []client.DeleteRange{{PK: "alone"}})
				return err
			},
		},
		{
			what: "PollItem",
			row:  "poll",
			ask: func() error {
				_, err := c.Poll(ctx, "alone", "a", token, time.Second)
				return err
			},
		},
		{
			what: "PollRange",
			row:  "poll",
			ask: func() error {
				_, err := c.PollRange(ctx, client.Search{PK: "alone"}, news.Marker, time.Second)
				return err
			},
		},
	}

	var waits []func()
	for i := range asks {
		waits = append(waits, s.w.Go(func() { asks[i].err = asks[i].ask() }))
	}
	for i, wait := range waits {
		wait()
		a := &asks[i]
		code, text := "ServiceUnavailable", ""
		var e *client.Error
		if errors.As(a.err, &e) && e.Code == "OutcomeUnknown" && a.row == "write" {
			code, text = "OutcomeUnknown", "the write may have happened"
		}
		s.expectError(a.what+" without a quorum", 503, code, text, a.err)
		if a.what == "InsertItem" && code != "OutcomeUnknown" {
			s.t.Errorf("an InsertItem that reached one replica: %v", a.err)
		}
		s.coverage.markCovered("error/quorum-" + a.row)
	}
}
