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

// errorOf discards the result of a request.
func errorOf[T any](_ T, err error) error { return err }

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

	expectTooLong := func(operation, field string, err error) {
		s.expectError(operation+" with a long "+field, 400, "InvalidRequest", field+": 1025 bytes", err)
	}
	for _, k := range []struct{ pk, sk, field, batchField string }{
		{over, "a", "partition key", "[0].pk"},
		{"a", over, "sort key", "[0].sk"},
	} {
		expectTooLong("ReadItem", k.field, errorOf(c.Read(ctx, k.pk, k.sk)))
		expectTooLong("PollItem", k.field, errorOf(c.Poll(ctx, k.pk, k.sk, "", time.Second)))
		expectTooLong("InsertItem", k.field, errorOf(c.Insert(ctx, k.pk, k.sk, "", x)))
		expectTooLong("DeleteItem", k.field, errorOf(c.Insert(ctx, k.pk, k.sk, "", nil)))
		expectTooLong("InsertBatch", k.batchField, c.InsertBatch(ctx, singleInsertion(k.pk, k.sk, x)))
	}

	search := func(q client.Search) error { return errorOf(c.ReadBatch(ctx, []client.Search{q})) }
	remove := func(q client.DeleteRange) error { return errorOf(c.DeleteBatch(ctx, []client.DeleteRange{q})) }
	follow := func(q client.Search) error { return errorOf(c.PollRange(ctx, q, "", time.Second)) }
	expectTooLong("ReadIndex", "prefix", errorOf(c.ReadIndex(ctx, client.Search{Prefix: over})))
	expectTooLong("ReadIndex", "start", errorOf(c.ReadIndex(ctx, client.Search{Start: over})))
	expectTooLong("ReadIndex", "end", errorOf(c.ReadIndex(ctx, client.Search{End: over})))
	expectTooLong("ReadBatch", "[0].partitionKey", search(client.Search{PK: over}))
	expectTooLong("ReadBatch", "[0].prefix", search(client.Search{PK: "a", Prefix: over}))
	expectTooLong("ReadBatch", "[0].start", search(client.Search{PK: "a", Start: over, SingleItem: true}))
	expectTooLong("ReadBatch", "[0].end", search(client.Search{PK: "a", End: over}))
	expectTooLong("DeleteBatch", "[0].partitionKey", remove(client.DeleteRange{PK: over}))
	expectTooLong("DeleteBatch", "[0].prefix", remove(client.DeleteRange{PK: "a", Prefix: over}))
	expectTooLong("DeleteBatch", "[0].start", remove(client.DeleteRange{PK: "a", Start: over, SingleItem: true}))
	expectTooLong("PollRange", "partition key", follow(client.Search{PK: over}))
	expectTooLong("PollRange", "prefix", follow(client.Search{PK: "a", Prefix: over}))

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
	var verdicts []func() // each waits for one of the concurrent requests, and checks its error
	ask := func(operation, row string, send func() error) {
		var err error
		wait := s.w.Go(func() { err = send() })
		verdicts = append(verdicts, func() {
			wait()
			code, text := "ServiceUnavailable", ""
			e, _ := errors.AsType[*client.Error](err)
			mayBeUnknown := e != nil && e.Code == "OutcomeUnknown" && row == "write"
			if mayBeUnknown || operation == "InsertItem" { // which has reached one replica
				code, text = "OutcomeUnknown", "the write may have happened"
			}
			s.expectError(operation+" without a quorum", 503, code, text, err)
			s.coverage.markCovered("error/quorum-" + row)
		})
	}

	all := client.Search{PK: "alone"}
	writes := append(singleInsertion("alone", "d", client.Value("x")), singleInsertion("else", "d", nil)...)
	ask("ReadItem", "read", func() error { return errorOf(c.Read(ctx, "alone", "a")) })
	ask("ReadIndex", "read", func() error { return errorOf(c.ReadIndex(ctx, client.Search{})) })
	ask("ReadBatch", "read", func() error { return errorOf(c.ReadBatch(ctx, []client.Search{all})) })
	ask("InsertItem", "write", func() error { return errorOf(c.Insert(ctx, "alone", "b", "", client.Value("x"))) })
	ask("DeleteItem", "write", func() error { return errorOf(c.Insert(ctx, "alone", "c", "", nil)) })
	ask("InsertBatch", "write", func() error { return c.InsertBatch(ctx, writes) })
	ask("DeleteBatch", "write", func() error {
		return errorOf(c.DeleteBatch(ctx, []client.DeleteRange{{PK: "alone"}}))
	})
	ask("PollItem", "poll", func() error { return errorOf(c.Poll(ctx, "alone", "a", token, time.Second)) })
	ask("PollRange", "poll", func() error { return errorOf(c.PollRange(ctx, all, news.Marker, time.Second)) })
	for _, verdict := range verdicts {
		verdict()
	}
}
