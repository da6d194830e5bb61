package table

import "context"

// FetchSpeculatively runs a query on the nearest replica only, so that work can begin while a quorum read is still in
// progress. The rows may be stale, and must not decide the outcome of a request. The caller must close the result.
//
// ok is false if the read failed, or would save nothing because the read quorum is nearby, or no replica is.
func (t *Tables) FetchSpeculatively(ctx context.Context, name string, pk, args []byte,
	subject string) (f *FetchResult, ok bool) {
	view, err := t.viewOfPK(pk)
	if err != nil {
		return nil, false
	}
	nodes := t.topology.Nearest(view.ReadSet().Nodes)
	if len(nodes) < 2 || t.endpoint.Estimate(nodes[0]).IsFar() || !t.endpoint.Estimate(nodes[1]).IsFar() {
		return nil, false
	}
	f, err = t.Fetch(ctx, name, pk, args, subject, ReadOptions{Consistency: Eventual})
	return f, err == nil
}
